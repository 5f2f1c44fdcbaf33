"""Storages, tested with `STORAGE_CHECKS` or `check_crashes`."""

import pickle
from contextlib import suppress
from functools import partial
from random import Random
from zlib import crc32

from attrs import evolve

from raft import Configuration, Entries, HardState, Stored
from raft.testing import STORAGE_CHECKS, check_crashes
from tests.raft.catalogue.registry import bug, correct


def conforms(kind, _seed):
    for check in STORAGE_CHECKS:
        check(partial(kind, {}))


def survives_crashes(kind, seed):
    check_crashes(kind, Random(seed), lives=200)


@correct(conforms)
class Tables:
    """The four steps of the reference, on an ordered key-value store."""

    def __init__(self, place):
        self.place, self.log = place, place.setdefault("log", {})

    def key(self, index):
        return index.to_bytes(8, "big")

    def delete(self, first, last=float("inf")):
        for key in [key for key, entry in self.log.items() if first <= entry.index <= last]:
            del self.log[key]

    def write(self, persists):
        for each in persists:
            if each.truncate_from:
                self.delete(each.truncate_from)
            if each.snapshot is not None:
                self.place["snapshot"] = self.kept(each.snapshot)
                self.delete(0, each.snapshot.index)
            if each.entries:
                self.append(each.entries)
            self.place["state"] = each.hard_state

    def kept(self, snapshot):
        return snapshot

    def append(self, entries):
        self.delete(entries.first_index)
        self.log |= {self.key(entry.index): entry for entry in entries}

    def rows(self):
        return [self.log[key] for key in sorted(self.log)]

    def load(self):
        state, snapshot = self.place.get("state", HardState()), self.place.get("snapshot")
        return Stored(hard_state=state, snapshot=snapshot, entries=Entries.of(self.rows()))


@bug("apache/mesos#386")
class IndexOf32Bits(Tables):
    def key(self, index):
        return (index + 2**31) % 2**32


@bug("atomicdotdev/atomic#34")
class LittleEndianKeys(Tables):
    def key(self, index):
        return index.to_bytes(8, "little")


@bug("bakwc/PySyncObj#84")
class ForgetsTheVote(Tables):
    def write(self, persists):
        super().write(persists)
        self.place["state"] = evolve(self.place["state"], voted_for=None)


@bug()
class KeepsOnlyTheVoters(Tables):
    def kept(self, snapshot):
        return evolve(snapshot, configuration=Configuration(snapshot.configuration.voters))


@bug()
class ForgetsTheClusterId(Tables):
    def kept(self, snapshot):
        return evolve(snapshot, configuration=evolve(snapshot.configuration, cluster_id=""))


@bug()
class TruncatesLargeValues(Tables):
    def kept(self, snapshot):
        return evolve(snapshot, data=snapshot.data[: 2**24 - 1])


@bug()
class KeepsConflictingTail(Tables):
    def append(self, entries):
        self.log |= {self.key(entry.index): entry for entry in entries}


@bug()
class LoadsOnePage(Tables):
    def rows(self):
        return super().rows()[:10_000]


@correct(survives_crashes)
class Generations:
    """Writes its whole state to a new file with a checksum, and then deletes the older files."""

    def __init__(self, disk):
        self.disk, self.tables = disk, Tables({})
        for name in disk.names():
            with suppress(ValueError):
                self.tables = Tables(self.decode(disk.read(name)))
        self.save()  # What was loaded may not be synced yet.

    def decode(self, data):
        if len(data) <= 4 or crc32(data[4:]).to_bytes(4, "big") != data[:4]:
            raise ValueError("torn write")
        return pickle.loads(data[4:])

    def save(self):
        old, data = self.disk.names(), pickle.dumps(self.tables.place)
        name = f"{int(max(old, default=0)) + 1:012}"
        self.disk.append(name, crc32(data).to_bytes(4, "big") + data)
        self.sync(name)
        for each in old:
            self.disk.delete(each)

    def sync(self, name):
        self.disk.sync(name)
        self.disk.sync_directory()

    def write(self, persists):
        self.tables.write(persists)
        self.save()

    def load(self):
        return self.tables.load()


@bug("bakwc/PySyncObj#84")
class FileNotSynced(Generations):
    def sync(self, name):
        self.disk.sync_directory()


@bug("hashicorp/consul#3362")
class DirectoryNotSynced(Generations):
    def sync(self, name):
        self.disk.sync(name)


@bug("CurvineIO/curvine#1368")
class CommitIndexBeforeEntries(Generations):
    def write(self, persists):
        self.tables.place["state"] = persists[-1].hard_state
        self.save()
        super().write(persists)
