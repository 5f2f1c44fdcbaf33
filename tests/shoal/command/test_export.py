"""`shoal kv export` and `import` do not make owned keys permanent, and keep queues in order."""

import argparse
import asyncio
import json
from unittest.mock import AsyncMock

import pytest

from kvstore import Config, Configure, Create, Delete, Lock, Put, SessionOpen, SetQuota, Store
from shoal.command.kv import backup
from shoal.coordination.errors import OutcomeUnknown, StoreRefused
from shoal.errors import Refused

pytestmark = pytest.mark.real_time


class Local:
    url = "shoal://local"
    objects_prefix = "\0objects/"

    def __init__(self):
        self.store = Store()
        self._backend = self

    async def run(self, work):
        return await work

    async def skip_lost_revisions(self):
        pass

    async def execute(self, command):
        return self.store.apply(command).result

    async def list(self, prefix):
        return self.store.range(prefix).entries


def imported(*keys, into=None):
    into = into or Local()
    puts = [Put(each) if isinstance(each, str) else each for each in keys]
    asyncio.run(backup.import_(into, argparse.Namespace(puts=puts)))
    return into.store


def test_keys_of_sessions_are_left_out_with_a_warning(capsys):
    local = Local()
    for command in (SessionOpen(id="s"), Put("alive", owner="s"), Lock("job", "s"), Put("plain")):
        local.store.apply(command)

    asyncio.run(backup.export(local, argparse.Namespace(name="")))

    out, err = capsys.readouterr()
    assert [row["key"] for row in json.loads(out)] == ["job", "plain"]
    assert "keys that a session owns were not exported: alive" in err
    assert "exported without the lock: job" in err


@pytest.mark.parametrize(
    ("prefix", "width", "last"), [("jobs/", 10, 3), ("a/b/job-", 4, 300), ("v2", 10, 0)]
)
def test_counters_continue_after_the_imported_keys(prefix, width, last):
    key = f"{prefix}{last:0{width}}"

    store = imported(key)

    assert [event.key for event in store.changes_since(0)] == [key]
    created = store.apply(Create(prefix, sequence="counter", width=width)).result.key
    assert created == f"{prefix}{last + 1:0{width}}"


def test_numbers_that_cannot_be_continued_are_named(capsys):
    imported("far/0999999999", f"revisions/{9:020}", "time/1700000000")

    assert f"imported keys: revisions/{9:020}, far/\n" in capsys.readouterr().err


def test_a_counter_that_cannot_be_advanced_is_an_error():
    local = Local()
    local.store.apply(Configure(Config(operations_max=2)))

    with pytest.raises(Refused, match=r"imported 1 key, but .* sequence counter of 'jobs/'"):
        imported("jobs/0000000005", into=local)


@pytest.mark.parametrize(
    ("keys", "width", "expected"),
    [
        (["q/05"], 2, "q/06"),
        (["q/0999", "q/1000"], 4, "q/1001"),
        (["q/09", "q/100"], 2, "q/101"),
    ],
)
def test_a_deleted_key_with_a_short_number_is_not_reused(keys, width, expected, capsys):
    store = imported(*keys)
    for key in keys:
        store.apply(Delete(key))

    assert store.apply(Create("q/", sequence="counter", width=width)).result.key == expected
    assert not capsys.readouterr().err


def test_keys_with_unpadded_numbers_are_ordinary_keys(capsys):
    store = imported("q/1000", "r/job-7", "hosts/web1", "time/1700000000")

    assert not capsys.readouterr().err
    assert store.apply(Create("q/", sequence="counter", width=1)).result.key == "q/0"


def test_a_failure_to_advance_past_a_short_number_is_only_a_warning(capsys):
    local = Local()
    local.store.apply(Configure(Config(operations_max=2)))

    imported("months/05", into=local)

    assert "imported keys: months/\n" in capsys.readouterr().err


FIFTY = [f"small/{number}" for number in range(50)]
LARGE_VALUE, LONG_KEY = Put("large", bytes(600_000)), Put("é" * 600)


@pytest.mark.parametrize(("put", "what"), [(LARGE_VALUE, "value"), (LONG_KEY, "key")])
def test_the_sizes_are_checked_before_the_first_write(put, what):
    local, others = Local(), [Put("k" * 1024), Put("k" * 1000, bytes(500_000))]

    with pytest.raises(Refused, match=f"nothing was imported: .*: {what} has a size of"):
        imported(*FIFTY, *others, put, into=local)

    assert local.store.changes_since(0) == ()


def test_a_store_with_raised_limits_takes_each_key_once():
    local = Local()
    local.store.apply(Configure(Config(key_size_max=1200, value_size_max=600_000)))

    store = imported(LARGE_VALUE, LONG_KEY, into=local)

    assert [event.key for event in store.changes_since(0)] == [LARGE_VALUE.key, LONG_KEY.key]


def test_a_lowered_limit_is_checked_too():
    local = Local()
    local.store.apply(Configure(Config(value_size_max=1)))

    with pytest.raises(Refused, match="nothing was imported"):
        imported("first", Put("second", b"12"), into=local)


def test_an_empty_file_imports_nothing(capsys):
    imported()

    assert capsys.readouterr().out == "imported 0 keys\n"


def test_a_quota_stops_an_import_with_the_number_of_written_keys():
    local = Local()
    local.store.apply(SetQuota("small/", 40))

    with pytest.raises(Refused, match=r"after importing 41 of 51 keys: .* 'small/40'"):
        imported(*FIFTY, "after", into=local)

    assert len(local.store.range("").entries) == 41


class Failing(Local):
    def __init__(self, fail):
        super().__init__()
        self.fail = fail

    async def execute(self, command):
        if command.key == "small/3":
            await self.fail()
        return await super().execute(command)


@pytest.mark.parametrize(
    ("error", "text"),
    [(StoreRefused("no"), "keys: cannot"), (OutcomeUnknown("lost"), "keys, and perhaps 1 more:")],
)
def test_an_error_is_reported_with_the_concurrent_writes(error, text):
    with pytest.raises(Refused, match=f"after importing 31 of 50 {text}"):
        imported(*FIFTY, into=Failing(AsyncMock(side_effect=error)))


def test_a_command_that_is_too_large_to_send_is_found_first():
    local = Failing(AsyncMock(side_effect=StoreRefused("too large")))

    with pytest.raises(Refused, match=r"nothing was imported: .* too large"):
        imported("a", Put("k" * 20), Put("v", bytes(20)), Put("small/3", bytes(19)), into=local)


def test_an_interrupted_import_says_how_far_it_has_come(capsys):
    async def interrupt():
        await asyncio.sleep(0)
        for task in asyncio.all_tasks():
            task.cancel()
        await asyncio.sleep(0)

    with pytest.raises(asyncio.CancelledError):
        imported(*FIFTY, into=Failing(interrupt))

    assert "after importing 31 of 50 keys, and perhaps 1 more" in capsys.readouterr().err
