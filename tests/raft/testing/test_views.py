"""The simulator runs commands between the chunks of a concurrent snapshot."""

import json
from contextlib import closing
from itertools import count

import pytest

import kvstore as kv
from raft.statemachine import Extended, for_extension
from raft.testing import Cluster, InvariantBroken
from raft.testing.strategies import Propose, Restart, Wait, play
from tests.raft.catalogue.applications import Bank, Carts, Leases, ViewSharesLists

STEPS = [Propose(b"2"), Propose(b"3"), Restart("n1"), Wait(3.0), Propose(b"3")]
CHANGED = r"n\d's snapshot at index \d+ was changed by later commands.*`concurrent_snapshots`"


def run(make, steps=STEPS, **options):
    play(steps, cluster := Cluster(make, seed=1, **options))
    return cluster


class Log:
    """Has no digest. Its snapshot is a header and a list."""

    concurrent_snapshots = True

    def __init__(self):
        self.items = ["a", "b"]

    def apply(self, index, command):
        self.items.append(command.decode())

    def header(self):
        return b""

    def view(self):
        return self.items.copy()

    def snapshot_chunks(self):
        view = self.view()
        yield self.header() + b"\n"
        yield json.dumps([*view]).encode()

    def restore_chunks(self, chunks):
        self.items = json.loads(b"".join(chunks).split(b"\n")[1])


class Digested(Log):
    def state_digest(self):
        return repr(self.items).encode()


def variant(base, **methods):
    return type("Variant", (base,), methods)


def numbered():
    numbers = count()
    return lambda _: b"%d" % next(numbers)


@pytest.mark.parametrize(
    ("kind", "message"),
    [
        (ViewSharesLists, CHANGED),
        (variant(Log, view=lambda self: self.items), CHANGED),
        (variant(Digested, view=lambda self: self.items, header=numbered()), CHANGED),
    ],
)
def test_a_view_that_commands_change_fails(kind, message):
    run(kind.__base__)
    run(kind, check=False)
    with pytest.raises(InvariantBroken, match=message):
        run(kind)


def test_a_view_need_not_be_immutable_without_the_declaration():
    run(variant(ViewSharesLists, concurrent_snapshots=False))


def test_an_exception_from_a_changed_view_is_explained():
    class Keys(Digested):
        def __init__(self):
            self.items = {"a": None}

        def apply(self, index, command):
            self.items[command.decode()] = None

        def view(self):
            return iter(self.items)

    with pytest.raises(InvariantBroken, match=r"raised RuntimeError.* because of later commands"):
        run(Keys)


def test_a_changed_snapshot_that_cannot_be_restored_is_explained():
    class Counted(Digested):
        def header(self):
            return b"%d" % len(self.items)

        def view(self):
            return self.items

        def restore_chunks(self, chunks):
            super().restore_chunks([data := b"".join(chunks)])
            assert len(self.items) == int(data.split()[0])

    with pytest.raises(InvariantBroken, match=CHANGED):
        run(Counted)


def test_the_view_of_an_extension_is_checked():
    steps = [Propose(for_extension(b"3"))] * 3
    run(lambda: Extended(kv.Replica(), Carts()), steps)
    with pytest.raises(InvariantBroken, match=CHANGED):
        run(lambda: Extended(kv.Replica(), ViewSharesLists()), steps)


def test_expire_must_not_change_a_view():
    class Expiring(Leases):
        concurrent_snapshots = True

        def expire(self, index, now):
            self.ends.clear()
            self.first = None

        def snapshot_chunks(self):
            view = self.ends
            yield b" "
            yield json.dumps(view).encode()

        def restore_chunks(self, chunks):
            self.restore(b"".join(chunks))

    with pytest.raises(InvariantBroken, match=CHANGED):
        run(Expiring, [Propose(b"1"), Wait(12.0)] * 4)


def test_a_correct_snapshot_may_differ_each_time():
    cluster = run(variant(Digested, header=numbered()))

    assert cluster.application("n2").items == ["a", "b", "2", "3", "3"]
    with pytest.warns(UserWarning, match="state_digest"):
        run(variant(Log, header=numbered()))


def test_commands_may_change_the_order_of_a_view():
    class Reordered(Log):
        def view(self):
            view = sorted(self.items)
            return (
                each for _ in "x" for each in view[:: 1 if len(view) == len(self.items) else -1]
            )

        def apply(self, index, command):
            self.items = sorted([*self.items, command.decode()])

    class Sorted(Reordered):
        def restore_chunks(self, chunks):
            super().restore_chunks(chunks)
            self.items.sort()

    run(Sorted)


def test_a_restore_may_cancel_the_snapshot():
    leader = run(Digested, []).leader

    def make(birth):
        application = Digested()
        application.items *= birth.name == leader
        return application

    assert {len(run(make).application(name).items) for name in ("n2", "n3")} == {5}


@pytest.mark.slow
def test_a_durable_application_keeps_its_checkpoint(tmp_path):
    class Replacing(Bank):
        concurrent_snapshots = True
        header = numbered()

        def snapshot_chunks(self):
            yield b"%s %s" % (self.header(), self.snapshot())

        def restore_chunks(self, chunks):
            self.db.execute("delete from checkpoints")
            self.restore(b"".join(chunks).split()[1])

    steps = [*STEPS, *map(Restart, ["n1", "n2", "n3"])]
    cluster = run(lambda birth: Replacing(tmp_path / birth.name), steps)

    for name in cluster.names:
        with closing(cluster.application(name)) as bank:
            assert bank.query(b"") == 8
