"""However a log is split into tasks, applying it gives the same results and bytes as in 0.7.0."""

from random import Random
from zlib import crc32

import msgpack
import pytest

import raft
from raft.sessions import Close, Register, Sessions, encode_request
from raft.statemachine import Applier
from raft.statemachine.replicated.clock import stamp
from raft.statemachine.replicated.control import ACTIVATE, APPLICATION, control_entry
from raft.statemachine.replicated.state import INTERNAL, CannotApply, request_entry
from tests.raft.effort import calls_of
from tests.support.released_packages import released

REGISTER = request_entry(encode_request(Register()), 0)


class Recorder:
    """Its state depends on every argument of every call."""

    value = 0

    def apply(self, index, command):
        return self.record(command, index)

    def record(self, command, *arguments):
        self.value = crc32(repr((command, arguments)).encode(), self.value)
        return self.snapshot() * len(command) or None

    def snapshot(self):
        return b"%d" % self.value

    def restore(self, data):
        self.value = int(data)


class Timed(Recorder):
    time_from_version = 1
    supported_versions = (1, 1)

    def apply(self, index, command, version, now):
        return self.record(command, index, version, now)


class Durable(Recorder):
    def load_checkpoint(self):
        self.checkpoint = b""

    def save_checkpoint(self, data):
        self.checkpoint = data

    def append_checkpoint(self, data):
        self.checkpoint += data


class TimedDurable(Timed, Durable):
    pass


def command(*fields):
    return request_entry(msgpack.packb((1, 2, *fields)), 0)


def random_entry(rng, fields):
    if rng.random() < 0.97:
        return command(*fields)
    fields, at = [1, 2, *fields], rng.randrange(6)
    near = [float(fields[at]), fields[at] + 1] * 2 if at < 5 else []
    fields[at] = rng.choice([*near, True, None, "text", 0])
    entry = request_entry(msgpack.packb(fields), 0)
    return rng.choice([entry] * 5 + [entry[:-1], entry + b"x", INTERNAL + entry[1:], b""])


def random_log(rng, *, has_time):
    """Bursts of several clients, with retries, gaps, late copies and malformed requests."""
    log = [control_entry(ACTIVATE, APPLICATION, 1, True)] if has_time else []
    serials, term = {}, 1
    while len(log) < 600:
        if not serials or rng.random() < 0.2:
            log.append(REGISTER)
            serials[len(log)] = rng.choice([1, 1, 120, 65_530, 2**63 - 6])
        session = rng.choice(list(serials)[-4:])
        first = max(1, serials[session] + rng.choice([0, 0, 0, 0, 3, -3, -20]))
        acknowledged, prefix = max(1, first - rng.choice([0, 0, 5, 25])), b""
        serials[session] = first + rng.randint(1, 20)
        for serial in range(first, serials[session]):
            if has_time and rng.random() < (0.05 if prefix else 0.8):
                prefix = stamp(term := term + rng.randrange(2), rng.random())
            fields = session, serial, acknowledged, rng.randbytes(rng.randrange(6))
            log.append(prefix + random_entry(rng, fields))
        if rng.random() < 0.03:
            log.append(request_entry(encode_request(Close(session)), 0))
    return log


def apply(applier, payloads, package=raft, first=None):
    first = first or applier.index + 1
    entries = package.Entries(first, ((first, 1),), tuple(payloads))
    results = applier.run(package.statemachine.Apply(entries))
    return list(getattr(results, "values", results))


@pytest.mark.slow
@pytest.mark.parametrize("application", [Recorder, Timed, Durable, TimedDurable])
@pytest.mark.parametrize("log_seed", range(6))
def test_random_splits_of_a_log_replay_as_in_0_7(application, log_seed):
    rng, release = (
        Random(log_seed),
        released("raft", "statemachine", "sessions", release="0.7.0"),
    )
    log = random_log(rng, has_time=issubclass(application, Timed))
    limits = {"sessions_max": 3, "outstanding_max": 30, "retained_bytes_max": 300 << log_seed % 4}
    snapshots = set()
    for longest in 8, 20, 50, 600:
        new, old = Applier(application()), release.statemachine.Applier(application())
        new.sessions, old.sessions = Sessions(**limits), release.sessions.Sessions(**limits)
        while payloads := log[new.index : new.index + rng.randint(1, longest)]:
            assert repr(apply(new, payloads)) == repr(apply(old, payloads, release))
            assert new.snapshot() == old.snapshot()
            assert new.sessions.retained_bytes == old.sessions.retained_bytes
            assert vars(new.application) == vars(old.application)
            assert new.halted is None
        snapshots.add(new.snapshot())
    assert len(snapshots) == 1


def registered(application, kind=Applier):
    applier = kind(application)
    apply(applier, [REGISTER])
    return applier


def burst(count):
    return [command(1, serial, max(1, serial // 100 * 100), b"x") for serial in range(1, count + 1)]


class Indexes(Recorder):
    def __init__(self, at_six=lambda: b"6"):
        self.at_six = at_six

    def apply(self, index, command):
        return self.at_six() if index == 6 else b"%d" % index


def test_a_run_costs_few_calls_and_each_command_keeps_its_index():
    applier, payloads, results = registered(Indexes()), burst(600), []

    assert calls_of(lambda: results.extend(apply(applier, payloads))) < 6 * 600
    assert results == [b"%d" % index for index in range(2, 602)]


def test_commands_that_are_already_applied_are_skipped():
    applier = registered(Indexes())
    apply(applier, burst(5))

    assert apply(applier, burst(7), first=2) == [None] * 5 + [b"7", b"8"]


def test_a_subclass_sees_every_entry():
    class Tracing(Applier):
        def apply(self, index, entry):
            seen.append(index)
            return super().apply(index, entry)

    seen = []
    apply(registered(Recorder(), Tracing), burst(9))

    assert seen == list(range(1, 11))


def test_no_snapshot_follows_an_error_in_a_run():
    applier = registered(Indexes(lambda: "text"))

    with pytest.raises(TypeError, match="`apply` must return bytes"):
        apply(applier, burst(9))
    with pytest.raises(ValueError, match="has not been reported"):
        applier.snapshot()


def test_a_replica_halts_in_a_run():
    def refuse():
        raise CannotApply("unknown command")

    applier = registered(Indexes(refuse))

    assert apply(applier, burst(9)) == [b"2", b"3", b"4", b"5"]
    assert applier.halted.index == 6
