"""The snapshot behind `Member.states` follows each change, and looks up only what has changed."""

from random import Random

from shoal.runtime.member.states import StateFeed


class States(dict):
    """The part of `MemberState` that the feed reads."""

    lookups = 0

    @property
    def owners(self):
        return sorted(name for name, state in self.items() if state)

    def of(self, name):
        self.lookups += 1
        return self.get(name, {})


def test_snapshots_are_sorted_current_and_immutable(seed):
    rng, states, feed, taken = Random(seed), States(), StateFeed(), []
    feed.begin(states)

    for number in range(300):
        name = rng.choice("abcdefgh")
        states[name] = rng.choice([{}, {"k": b"%d" % number}])
        feed.advance(name)
        if rng.random() < 0.4:
            taken.append((feed.read()[0], [(name, states[name]) for name in states.owners]))

    assert all(list(snapshot.items()) == expected for snapshot, expected in taken)


def test_a_change_looks_up_one_state():
    states, feed = States({f"n{number}": {"k": b""} for number in range(100)}), StateFeed()
    feed.begin(states)
    feed.read()
    states.lookups = 0

    for name, state in [("n7", {"k": b"1"}), ("n8", {}), ("new", {"k": b""})]:
        states[name] = state
        feed.advance(name)
        assert feed.read()[0] is feed.read()[0]

    assert states.lookups == 3


def test_a_restart_discards_the_snapshot():
    feed = StateFeed()
    feed.begin(States(a={"k": b""}))
    feed.read()

    feed.begin(States())

    assert feed.read() == ({}, 2)
