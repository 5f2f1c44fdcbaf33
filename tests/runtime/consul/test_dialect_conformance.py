"""One set of cases for both implementations of Consul's keys and sessions.

`kvstore.dialects.consul.Consul` is called directly, and the server over HTTP.
"""

import json
from base64 import b64decode, b64encode
from http.client import HTTPConnection
from random import Random
from urllib.parse import urlencode

import attrs
import pytest

from kvstore.dialects.consul import VALUE_SIZE_MAX, Consul
from kvstore.dialects.consul.messages import ConsulError, KVOp, KVPair, TxnAnswer, TxnError
from shoal.consul.testing import server

pytestmark = pytest.mark.real_time

NODE = "worker"
UNKNOWN = "00000000-0000-0000-0000-00000000dead"


class Http:
    """The dialect's methods, as requests to a server."""

    def __init__(self, connection):
        self._connection = connection

    def _ask(self, method, path, body=None, accept=(200,), **options):
        given = {name: at for name, at in options.items() if at is not None and at is not False}
        data = body if body is None or isinstance(body, bytes) else json.dumps(body)
        self._connection.request(method, f"/v1/{path}?{urlencode(given)}", data)
        response = self._connection.getresponse()
        text = response.read().decode()
        if response.status not in accept:
            raise ConsulError(response.status, text)
        return int(response.getheader("X-Consul-Index", 0)), json.loads(text or "null")

    def kv_get(self, key, **options):
        index, found = self._ask("GET", f"kv/{key}", accept=(200, 404), **options)
        return index, tuple(map(pair, found or ()))

    def kv_keys(self, prefix="", **options):
        index, found = self._ask("GET", f"kv/{prefix}", accept=(200, 404), keys="", **options)
        return index, tuple(found or ())

    def kv_put(self, key, value=b"", **options):
        return self._ask("PUT", f"kv/{key}", value, **options)[1]

    def kv_delete(self, key, **options):
        return self._ask("DELETE", f"kv/{key}", **options)[1]

    def txn(self, operations):
        body = [
            {"KV": attrs.asdict(op) | {"value": b64encode(op.value).decode()}} for op in operations
        ]
        found = self._ask("PUT", "txn", body, accept=(200, 409))[1]
        return TxnAnswer(
            tuple(pair(each["KV"]) for each in found["Results"] or ()),
            tuple(TxnError(each["OpIndex"], each["What"]) for each in found["Errors"] or ()),
        )

    def session_create(self, node, *, checks, behavior="release", ttl=0, lock_delay=15):
        body = {
            "Node": node,
            "NodeChecks": checks,
            "Behavior": behavior,
            "LockDelay": f"{lock_delay}s",
        }
        return self._ask("PUT", "session/create", body | {"TTL": f"{ttl}s" if ttl else ""})[1]["ID"]

    def session_destroy(self, session):
        return self._ask("PUT", f"session/destroy/{session}")[1]

    def session_renew(self, session):
        return self._ask("PUT", f"session/renew/{session}")[1]

    def session_info(self, session):
        return self._ask("GET", f"session/info/{session}")[1] or None

    def register(self, node, *, checks, status="passing"):
        listed = [{"CheckID": check, "Name": check, "Status": status} for check in checks]
        self._ask(
            "PUT", "catalog/register", {"Node": node, "Address": "127.0.0.1", "Checks": listed}
        )

    def check_critical(self, node, check):
        self.register(node, checks=[check], status="critical")

    def deregister(self, node):
        self._ask("PUT", "catalog/deregister", {"Node": node})


def pair(found):
    value = None if found["Value"] is None else b64decode(found["Value"])
    numbers = (found[name] for name in ("Flags", "CreateIndex", "ModifyIndex", "LockIndex"))
    return KVPair(found["Key"], value, *numbers, found.get("Session", ""))


@pytest.fixture(scope="module")
def running():
    with server() as started:
        yield started


@pytest.fixture
def remote(running):
    connection = HTTPConnection(running.host, running.port, timeout=60)
    consul = Http(connection)
    consul.deregister(NODE)
    consul.kv_delete("", recurse=True)
    consul.register(NODE, checks=["alive"])
    yield consul
    connection.close()


@pytest.fixture
def dialect():
    consul = Consul()
    consul.register(NODE, checks=["alive"])
    return consul


@pytest.fixture(params=["dialect", pytest.param("remote", marks=pytest.mark.slow)])
def consul(request):
    return request.getfixturevalue(request.param)


def session(consul, **options):
    return consul.session_create(NODE, checks=["alive"], **{"lock_delay": 0} | options)


def entry(consul, key):
    return next(iter(consul.kv_get(key)[1]), None)


def test_a_write_keeps_the_create_index_and_an_identical_one_changes_nothing(consul):
    consul.kv_put("a", b"1", flags=7)
    first = entry(consul, "a")
    consul.kv_put("a", b"1", flags=7)
    assert entry(consul, "a") == first
    consul.kv_put("a")
    index, (second,) = consul.kv_get("a")
    assert (second.value, second.flags, second.create_index) == (None, 0, first.create_index)
    assert index >= second.modify_index > first.modify_index


def test_compare_and_set(consul):
    assert consul.kv_put("a", b"1", cas=0)
    index = entry(consul, "a").modify_index
    assert not consul.kv_put("a", b"2", cas=0)
    assert consul.kv_put("a", b"2", cas=index)
    assert not consul.kv_delete("a", cas=index)
    assert not consul.kv_delete("a", cas=0)
    assert consul.kv_delete("a", cas=entry(consul, "a").modify_index)
    assert consul.kv_delete("a", cas=index)


def test_listing_and_deleting_by_prefix(consul):
    for key in ("b", "a/y/1", "a/x", "ab"):
        consul.kv_put(key)
    assert consul.kv_keys("a/", separator="/")[1] == ("a/x", "a/y/")
    index, found = consul.kv_get("a", recurse=True)
    assert [each.key for each in found] == ["a/x", "a/y/1", "ab"]
    consul.kv_delete("a/", recurse=True)
    assert consul.kv_keys()[1] == ("ab", "b")
    assert consul.kv_get("a", recurse=True)[0] > index


def test_a_lock_has_one_holder_and_counts_its_holders(consul):
    first, second = session(consul), session(consul)
    assert consul.kv_put("lock", acquire=first)
    assert consul.kv_put("lock", b"again", acquire=first)
    assert not consul.kv_put("lock", acquire=second)
    assert not consul.kv_put("lock", release=second)
    assert consul.kv_put("lock", release=first)
    assert consul.kv_put("lock", acquire=second)
    assert (entry(consul, "lock").session, entry(consul, "lock").lock_index) == (second, 2)


@pytest.mark.parametrize("behavior", ["release", "delete"])
@pytest.mark.parametrize("end", ["destroy", "check", "node"])
def test_the_end_of_a_session_frees_its_locks(consul, behavior, end):
    holder = session(consul, behavior=behavior)
    consul.kv_put("lock", acquire=holder)
    if end == "destroy":
        consul.session_destroy(holder)
    elif end == "check":
        consul.check_critical(NODE, "alive")
    else:
        consul.deregister(NODE)
    assert consul.session_info(holder) is None
    holders = [each.session for each in consul.kv_get("lock")[1]]
    assert holders == ([""] if behavior == "release" else [])


def test_a_lock_delay_follows_the_end_of_a_session_but_not_a_release(consul):
    holder, other = session(consul, lock_delay=60), session(consul)
    for key in ("released", "delayed"):
        consul.kv_put(key, acquire=holder)
    consul.kv_put("released", release=holder)
    consul.session_destroy(holder)
    assert consul.kv_put("released", acquire=other)
    assert not consul.kv_put("delayed", acquire=other)


def test_a_failed_transaction_changes_nothing(consul):
    failed = consul.txn([KVOp("set", "a", b"1"), KVOp("get", "missing")])
    assert failed.errors == (TxnError(1, 'key "missing" doesn\'t exist'),)
    assert entry(consul, "a") is None


@pytest.mark.parametrize(
    ("call", "status", "message"),
    [
        (lambda c: c.kv_put(""), 400, "Missing key name"),
        (lambda c: c.kv_put("a", cas=1, acquire=UNKNOWN), 400, "Conflicting flags"),
        (lambda c: c.kv_put("a", acquire=UNKNOWN), 500, f'invalid session "{UNKNOWN}"'),
        (lambda c: c.kv_put("a", bytes(VALUE_SIZE_MAX + 1)), 413, "too large, max size: 524288"),
        (lambda c: c.txn([KVOp("get", "a")] * 65), 413, r"too many operations \(65 > 64\)"),
        (lambda c: c.session_renew(UNKNOWN), 404, f"Session id '{UNKNOWN}' not found"),
        (lambda c: session(c, ttl=9), 500, "Invalid Session TTL '9000000000'"),
        (lambda c: session(c, behavior="keep"), 500, "Invalid Behavior setting 'keep'"),
        (lambda c: c.session_create("nobody", checks=["alive"]), 500, "Missing node registration"),
        (lambda c: c.session_create(NODE, checks=["other"]), 500, "Missing check 'other'"),
    ],
)
def test_errors(consul, call, status, message):
    with pytest.raises(ConsulError, match=message) as caught:
        call(consul)
    assert caught.value.status == status


VERBS = "set cas lock unlock get get-tree check-index check-session check-not-exists"
VERBS += " delete delete-tree delete-cas"
KEYS = ["r/a", "r/a/b", "r/b"]


def play(consul, seed):
    """Return what random requests observe, with indexes and session ids made comparable."""
    rng, sessions, seen = Random(seed), [session(consul), session(consul)], []

    def shown(pairs):
        return [
            (p.key, p.value, p.flags, p.lock_index, p.session and sessions.index(p.session))
            for p in pairs
        ]

    def operation():
        key = rng.choice(KEYS)
        current = entry(consul, key)
        index = rng.choice([0, 2**40, 0 if current is None else current.modify_index])
        value, holder = rng.choice([b"", b"1", b"2"]), rng.choice(sessions[-2:])
        return KVOp(rng.choice(VERBS.split()), key, value, rng.randrange(2), index, holder)

    for _ in range(100):
        op, choice = operation(), rng.randrange(8)
        before = {each.key: each for each in consul.kv_get("r/", recurse=True)[1]}
        if choice < 4:
            options = [{}, {"cas": op.index}, {"acquire": op.session}, {"release": op.session}]
            result = consul.kv_put(op.key, op.value, flags=op.flags, **options[choice])
        elif choice == 4:
            result = consul.kv_delete(op.key, cas=op.index)
        elif choice == 5:
            result = consul.session_destroy(sessions[-2])
            sessions.append(session(consul, behavior=rng.choice(["release", "delete"])))
        else:
            answer = consul.txn([op, operation()])
            result = shown(answer.results), [error.op_index for error in answer.errors]
        after = consul.kv_get("r/", recurse=True)[1]
        changed = [each.key for each in after if before.get(each.key) != each]
        seen.append((choice, op.verb, op.key, result, shown(after), changed))
    return seen


@pytest.mark.slow
def test_random_requests_have_the_same_effects(dialect, remote, seed):
    assert play(remote, seed) == play(dialect, seed)
