"""`shoal kv export` and `import` do not make owned keys permanent, and keep queues in order."""

import argparse
import asyncio
import json

import pytest

from kvstore import Config, Configure, Create, Delete, Lock, Put, SessionOpen, Store
from shoal.command.kv import backup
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
    asyncio.run(backup.import_(into, argparse.Namespace(puts=[*map(Put, keys)])))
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

    with pytest.raises(Refused, match="sequence counter of 'jobs/'"):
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
