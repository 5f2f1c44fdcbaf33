"""The calls and the differences in the table "Coming from etcd", on a ready server."""

import re

import pytest

import kvstore as kv
import shoal.sync
from shoal import txn
from shoal.command.main import main
from shoal.server.testing import temporary_server
from tests.manual import page
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

UNITS = {"KiB": 1 << 10, "MiB": 1 << 20, "": 1}


def figure(pattern):
    """Return the number that the table has in the place of the pattern's `#`."""
    found = re.search(pattern.replace("#", r"([\d,]+) ?([KM]iB|)"), page("concepts/comparison.md"))
    return int(found[1].replace(",", "")) * UNITS[found[2]]


@pytest.fixture(scope="module")
def server():
    with temporary_server() as server:
        yield server


@pytest.fixture
def store(server):
    with shoal.sync.connect(server.url, tls=server.tls) as store:
        store.delete_all(everything=True)
        yield store


@pytest.fixture
def command(server, monkeypatch, capsys):
    """Run a command of `shoal`, and return its output."""
    monkeypatch.setenv("SHOAL_AT", server.url)
    for name, file in zip(("CA", "CERT", "KEY"), server.tls, strict=True):
        monkeypatch.setenv(f"SHOAL_TLS_{name}_FILE", str(file))

    def run(line):
        assert main(line.split()) == 0
        return capsys.readouterr().out

    return run


def test_reads_and_deletions(store):
    first, *_ = [store.put(key, b"1") for key in ("/a/1", "/a/2", "/b")]
    store.put("/a/1", b"2")

    assert store.get("/a/1").value == store.get("/a/1", stale=True).value == b"2"
    assert store.read(kv.Get("/a/1", revision=first.mod_revision)).entry == first
    assert [entry.key for entry in store.list("/a/")] == store.keys("/a/") == ["/a/1", "/a/2"]
    assert store.select(kv.Range(start="/a/2", end="/b"))[0] == [store.get("/a/2")]
    assert store.select(kv.Range("/", limit=1, descending=True))[0] == [store.get("/b")]
    with pytest.raises(ValueError, match="everything=True"):
        store.delete_all("")
    assert (store.delete("/b"), store.delete_all("/a/"), store.keys()) == (True, 2, [])


def test_the_largest_key_and_value(store):
    key, value = "k" * figure("`str` of up to #"), bytes(figure(r"value has \[up to #"))

    store.put(key, value)

    for larger in (key + "k", value), (key, value + b"v"):
        with pytest.raises(shoal.StoreRefused, match="the limit is"):
            store.put(*larger)


def test_an_unchanged_value_wakes_a_watch_only_by_force(store):
    first = store.put("key", b"same")
    with store.watch("key") as watch:
        assert next(watch).entry == first

        assert store.put("key", b"same") == first
        forced = store.execute(kv.Put("key", b"same", force=True)).entry

        event = next(watch)
    assert (event.entry, event.previous) == (forced, None)
    assert forced.mod_revision > first.mod_revision + 1


def test_a_mismatch_raises(store):
    revision = store.put("key", b"1").mod_revision
    store.put("key", b"2", if_revision=revision)

    with pytest.raises(shoal.Conflict):
        store.put("key", b"3", if_revision=revision)


def test_a_transactions_parts_share_one_limit(store):
    *puts, last = (txn.put(str(number), b"") for number in range(figure("The limit of #") - 1))
    rest = {"when": [txn.missing("key")], "otherwise": [last]}

    assert store.transact(*puts, **rest)
    with pytest.raises(shoal.StoreRefused, match="the limit is"):
        store.transact(*puts, last, **rest)


def test_a_watch_starts_at_a_revision_and_resumes(store):
    _, second, third = (store.put("key", value) for value in (b"1", b"2", b"3"))

    with store.watch("key", after=second.mod_revision - 1) as watch:
        assert next(watch).entry == second
    with store.watch_all("k", after=watch.revision) as resumed:
        assert next(resumed).entry == third


@pytest.mark.parametrize("limit", ["changes", "bytes"])
def test_the_store_compacts_itself(limit, store):
    if limit == "changes":
        keys, size, rounds = 100, 1, figure("to about # changes") // 100
    else:
        keys, size, rounds = 1, 1 << 18, figure(r"changes or \[#") >> 18
    old = store.put("key", b"old").mod_revision
    store.put("key", b"new")

    def write(numbers):
        for number in numbers:
            store.transact(*(txn.put(str(key), bytes([number]) * size) for key in range(keys)))

    write(range(rounds * 4 // 5))
    assert store.read(kv.Get("key", revision=old)).entry.value == b"old"
    write(range(rounds * 2 // 5))
    with store.watch("key", after=old) as watch, pytest.raises(shoal.WatchLost):
        next(watch)


def test_a_put_replaces_or_removes_the_ttl(store):
    assert [store.put("key", b"", ttl=ttl).ttl for ttl in (60, 30, None)] == [60_000, 30_000, None]


def test_a_registration_returns_until_its_block_ends(store):
    with store.register("key", b"value", ttl=10):
        assert store.delete("key")
        wait_until(lambda: store.get("key"))

    assert store.get("key") is None


def test_locks_and_elections_have_no_visible_keys(store, command):
    election = store.election("scheduler")
    with store.lock("job") as hold, election.lead(b"n1"), election.observe() as leaders:
        fencing = hold.fencing
        assert next(leaders).value == b"n1"
        assert store.keys() == []
        assert store.name in command("kv holders job")
    with store.lock("job") as later:
        assert later.fencing > fencing


def test_a_full_store_needs_only_a_deletion(store, command):
    default = figure("default quota is #")
    assert f"of {default:,} bytes" in command("store status")
    command("quota set --store --bytes 1KiB")
    try:
        store.put("first", bytes(600))
        with pytest.raises(shoal.QuotaExceeded):
            store.put("second", bytes(600))

        store.delete("first")
        store.put("second", bytes(600))
    finally:
        command(f"quota set --store --bytes {default}")


def test_the_first_token_enables_access_control(shoal_server):
    for key in "billing/total", "search/index":
        shoal_server.store.put(key, b"")
    url, tls = shoal_server.url, shoal_server.tls
    with shoal.sync.connect(url, tls=tls) as store:
        store.create_token("admin", admin=True, first=True)
        with pytest.raises(shoal.StoreRefused):
            store.keys()

    secret = shoal_server.add_token("billing", write="billing/")
    with shoal.sync.connect(url, tls=tls, token=secret) as store:
        assert store.keys() == ["billing/total"]
