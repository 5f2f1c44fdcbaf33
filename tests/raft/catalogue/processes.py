"""Applications that depend on their process, and their correct versions."""

import json
import logging
import os
import pickle
import random
import sys
import threading
import time
import uuid
import zlib
from collections import defaultdict
from datetime import UTC, date, datetime
from functools import cache
from time import monotonic

# ruff: noqa: B006, DTZ001, DTZ005, DTZ011, DTZ012, RUF012  # the bugs

#: The factors that `check_determinism` must name for each class; none for a correct one.
EXPECTED = {}
COMMANDS = [b"1", b"2", b"3"]
IMPORTED = datetime.now(UTC)
CALLS = []


def depends_on(*factors):
    def register(kind):
        EXPECTED[kind] = factors
        return kind

    return register


class Notes:
    """Stores `note(command)` under each command."""

    def __init__(self):
        self.notes = {}

    def note(self, command):
        return len(self.notes)

    def apply(self, index, command):
        self.notes[command.decode()] = str(self.note(command))

    def query(self, query):
        return self.notes.get(query.decode())

    def snapshot(self):
        return json.dumps(self.notes).encode()

    def restore(self, data):
        self.notes = json.loads(data)

    state_digest = snapshot


class Worker:
    def __init__(self, name):
        self.name = name


def within_budget(command):
    end = time.perf_counter() + 0.05
    return sum(time.perf_counter() < end for _ in range(20))


def seen_before(command, seen=set()):
    return command in seen or seen.add(command)


STARTED = monotonic()
for name, factor, note in [
    ("SetOfTwo", "hash_seed", lambda _: {"red", "blue"}.pop()),
    ("TieInMax", "hash_seed", lambda _: max({"ann", "bob", "jo"}, key=len)),
    ("HashShard", "hash_seed", lambda _: hash("key") % 2),
    ("Address", "process", lambda _: id(Worker(""))),
    ("SetOfObjects", "process", lambda _: {Worker("a"), Worker("b")}.pop().name),
    ("Pid", "process", lambda _: os.getpid()),
    ("Uuid", "process", lambda _: uuid.uuid4()),
    ("OwnGenerator", "process", lambda _: random.Random().random() < 0.5),
    ("GlobalRandom", "random_seed", lambda _: random.random() < 0.01),
    ("Today", "clock", lambda _: date.today()),
    ("Ctime", "clock", lambda _: time.ctime()),
    ("Strftime", "clock", lambda _: time.strftime("%d") == "31"),
    ("Friday", "clock", lambda _: date.today().weekday() == 4),
    ("HappyHour", "clock", lambda _: datetime.now().hour == 17),
    ("Cutoff", "clock", lambda _: date.today().year > 2040),
    ("ImportedOnMonday", "clock", lambda _: IMPORTED.weekday() == 0),
    ("Uptime", "clock", lambda _: monotonic() - STARTED > 3600),
    ("TimeBudget", "clock", within_budget),
    ("LocalDate", "time_zone", lambda _: date.fromtimestamp(1_800_000_000)),
    (
        "Dst",
        "time_zone",
        lambda _: datetime(2027, 3, 29).timestamp() - datetime(2027, 3, 28).timestamp(),
    ),
    ("ModuleVariable", "restores", lambda command: CALLS.append(command) or len(CALLS)),
    ("MutableDefault", "restores", seen_before),
]:
    globals()[name] = depends_on(factor)(type(name, (Notes,), {"note": staticmethod(note)}))


@depends_on()
class Harmless(Notes):
    """The correct versions of the above, with side effects that reach no output."""

    checksum = staticmethod(cache(zlib.crc32))

    def note(self, command):
        start = time.time()
        CALLS.append(uuid.uuid4())
        print("→", os.getpid(), random.random(), sys.stdin.read(), time.ctime(), time.asctime())
        logging.getLogger(__name__).warning("%s/s", 1 / (time.time() - start))
        day = datetime.fromtimestamp(1_800_000_000, UTC)
        return min({"red", "blue"}), self.checksum(command), random.Random(command).random(), day

    def query(self, query):
        names = set(self.notes)
        return names, dict.fromkeys(names), float("nan"), Worker(names), self.notes[query.decode()]

    def snapshot(self):
        return pickle.dumps((self.notes, set(self.notes), time.time()))

    def restore(self, data):
        self.notes = pickle.loads(data)[0]


@depends_on()
class KeepsAThread(Notes):
    def __init__(self):
        super().__init__()
        threading.Thread(target=threading.Event().wait).start()


@depends_on("clock")
class CreatedAt(Notes):
    def __init__(self):
        self.notes = {"created": time.time()}


@depends_on("hash_seed")
class ChoosesOnce(Notes):
    def apply(self, index, command):
        self.notes.setdefault("owner", {"alice", "bob"}.pop())


@depends_on("hash_seed")
class AnswersInSetOrder(Notes):
    def query(self, query):
        return Worker(list(set(self.notes)))


@depends_on("restores", "hash_seed")
class StoresHashes(Notes):
    def apply(self, index, command):
        self.notes[str(hash(command))] = ""

    def state_digest(self):
        return b"%d" % len(self.notes)


@depends_on("restores")
class ClassAttribute(Notes):
    settings = {}

    def note(self, command):
        self.settings[command] = True

    def query(self, query):
        return query in self.settings


@depends_on("restores")
class OmitsABriefFlag(Notes):
    is_paused = False

    def apply(self, index, command):
        self.is_paused = index == 77

    def query(self, query):
        return self.is_paused


@depends_on("restores")
class RestoreRaises(Notes):
    def restore(self, data):
        self.notes = json.loads(data)["notes"]


@depends_on("query_interval")
class QueryInserts(Notes):
    def __init__(self):
        self.notes = defaultdict(str)

    def query(self, query):
        return self.notes[query.decode()]


@depends_on("query_interval")
class StaleCache(Notes):
    query = cache(Notes.query)


@depends_on("takes_snapshots")
class SnapshotPrunes(Notes):
    def snapshot(self):
        self.notes.pop("1", None)
        return super().snapshot()


@depends_on("digest_interval")
class DigestCounts(Notes):
    def state_digest(self):
        self.notes["digests"] = self.notes.get("digests", 0) + 1
        return self.snapshot()


@depends_on()
class Timers(Notes):
    """Version 2 adds a timer to each note, which fires every hour."""

    supported_versions = (1, 2)
    time_from_version = 2

    def apply(self, index, command, version, now):
        self.notes[command.decode()] = now + 3600

    def upgrade(self, version):
        self.notes = dict.fromkeys(sorted(self.notes), 0)

    def next_deadline(self):
        return min(self.notes.values(), default=None)

    def expire(self, index, now):
        self.notes[min(self.notes, key=self.notes.get)] = now + 3600


@depends_on("hash_seed")
class UpgradesInSetOrder(Timers):
    def upgrade(self, version):
        self.notes = dict.fromkeys(set(self.notes), 0)


@depends_on("hash_seed")
class ExpiresInSetOrder(Timers):
    def expire(self, index, now):
        self.notes[min(set(self.notes), key=self.notes.get)] = now + 3600


@depends_on("random_seed")
class JittersItsDeadline(Timers):
    def next_deadline(self):
        return super().next_deadline() + random.random() if self.notes else None


@depends_on("clock")
class CreatesWithTheClock(Timers):
    def apply(self, index, command, version, now):
        self.notes.setdefault(command.decode(), time.time() if version == 2 else 0)


@depends_on("clock")
class DatesItsRestore(Notes):
    def backup_restored(self, index):
        self.notes["restored"] = time.time()


def store_with(extension):
    import kvstore as kv  # noqa: PLC0415  # which would slow every other process
    from raft.statemachine import Extended  # noqa: PLC0415

    return Extended(kv.Replica(), extension(), from_version=2)
