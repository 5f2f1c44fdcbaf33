"""The watch index, compared with a scan of all watches."""

from __future__ import annotations

from random import Random

from hypothesis import given
from hypothesis import strategies as st

from kvstore.state.directories import LEVELS_MAX, Directories, directory_of
from kvstore.watches.index import CHANGES_MIN, TOGETHER_MAX, UNKNOWN, WatchIndex
from kvstore.watches.values import WatchSpec

WORDS = st.text("ab/", max_size=5)
KEYS = st.text("ab/", min_size=1, max_size=5)
DEEP = "d/" * (LEVELS_MAX + 2)


def found(index: WatchIndex[int], key: str) -> list[int]:
    return sorted(index.find(key))


def found_by_number(index: WatchIndex[int], directories: Directories, key: str) -> list[int]:
    number = directories.number(key)
    index.make_room(len(directories.names))
    watches = index.remember(number, directories)
    assert index.remembered[number + 1] is watches
    if watches is None:
        return found(index, key)
    name = directories.names[number] if number >= 0 else ""
    return sorted([*watches, *(index.more(name, key) if index.has_more else ())])


SPECS = st.one_of(
    st.builds(WatchSpec, key=KEYS),
    st.builds(WatchSpec, prefix=WORDS),
    st.builds(WatchSpec, start=WORDS, end=st.none() | WORDS),
)


def selects(spec: WatchSpec, key: str) -> bool:
    low, high = spec.bounds
    return low <= key and (high is None or key < high)


@given(st.lists(SPECS), st.lists(KEYS))
def test_watches_are_found_as_if_each_was_asked(specs: list[WatchSpec], keys: list[str]) -> None:
    index: WatchIndex[int] = WatchIndex("/")
    directories = Directories("/")
    live = dict(enumerate(specs))

    def check() -> None:
        for key in keys:
            expected = [id_ for id_, spec in live.items() if selects(spec, key)]
            assert found(index, key) == expected
            assert found_by_number(index, directories, key) == expected

    for id_, spec in live.items():
        index.add(id_, id_, spec)
    check()
    for id_ in list(live)[::2]:
        index.remove(id_, live.pop(id_))
    check()


def test_directories_are_remembered_from_above_and_forgotten_when_watches_change() -> None:
    index: WatchIndex[int] = WatchIndex("/")
    directories = Directories("/")
    index.add(1, 1, WatchSpec(prefix="a/"))
    number = directories.number("a/b/c/x")
    index.make_room(3)

    assert index.remember(number, directories) == (1,)
    assert index.remembered == [(), (1,), (1,), (1,)]
    assert index.has_more is False
    index.add(2, 2, WatchSpec(prefix="a/b"))
    assert index.remembered[0] == ()
    assert all(one is UNKNOWN for one in index.remembered[1:])
    assert index.has_more is True
    index.make_room(3)
    assert index.remember(number, directories) == (1, 2)
    other = directories.number("z/x")
    index.make_room(4)
    index.make_room(4)
    assert index.remember(other, directories) == ()


def test_keys_deeper_than_directories_are_asked_one_by_one() -> None:
    index: WatchIndex[int] = WatchIndex("/")
    directories = Directories("/")
    index.add(1, 1, WatchSpec(prefix=DEEP))
    index.add(2, 2, WatchSpec(prefix="d/d/"))

    number = directories.number(DEEP + "x")
    index.make_room(LEVELS_MAX)

    assert index.remember(number, directories) is None
    assert found(index, DEEP + "x") == [1, 2]
    assert found(index, "d/d/x") == [2]


def test_watches_of_all_are_not_remembered_again_for_each_directory_that_has_more() -> None:
    index: WatchIndex[int] = WatchIndex("/")
    directories = Directories("/")
    for id_ in range(TOGETHER_MAX):
        index.add(id_, id_, WatchSpec(prefix=""))
    index.add(1000, 1000, WatchSpec(prefix="a/"))
    number, plain = directories.number("a/x"), directories.number("b/x")
    index.make_room(2)

    found = index.remember(number, directories)

    assert found == (*range(TOGETHER_MAX), 1000)
    assert index.remembered[number + 1] is UNKNOWN
    # One that has no more shares what the directory above has.
    assert index.remember(plain, directories) is index.remembered[0]
    assert index.remembered[plain + 1] is index.remembered[0]


def test_ranges_that_come_and_go_are_found_as_they_are(seed: int) -> None:
    rng = Random(seed)
    index: WatchIndex[int] = WatchIndex("/")
    ranges: dict[int, WatchSpec] = {}

    for step in range(3000):
        id_ = rng.randrange(20 * CHANGES_MIN)
        if id_ in ranges:
            index.remove(id_, ranges.pop(id_))
        else:
            ranges[id_] = any_range(rng, 100)
            index.add(id_, id_, ranges[id_])
        if rng.random() < 0.3:
            key = f"{rng.randrange(100):03}"
            expected = [id_ for id_, spec in sorted(ranges.items()) if selects(spec, key)]
            assert found(index, key) == expected, step
    for id_, spec in ranges.items():
        index.remove(id_, spec)

    assert found(index, "050") == []


def test_many_ranges_are_found_among_many(seed: int) -> None:
    rng = Random(seed)
    index: WatchIndex[int] = WatchIndex("/")
    ranges = {id_: any_range(rng, 1000) for id_ in range(300)}
    for id_, spec in ranges.items():
        index.add(id_, id_, spec)

    for number in range(1000):
        key = f"{number:03}"
        assert found(index, key) == [id_ for id_, spec in ranges.items() if selects(spec, key)]
        assert directory_of(key, "/") == ""


def any_range(rng: Random, numbers: int) -> WatchSpec:
    low, high = sorted(f"{rng.randrange(numbers):03}" for _ in range(2))
    return WatchSpec(start=low, end=high if rng.random() < 0.9 else None)


def test_a_partial_prefix_is_found_until_its_last_watch_is_removed():
    index, spec = WatchIndex("/"), WatchSpec(prefix="a/b")
    for id_ in 1, 2:
        index.add(id_, id_, spec)

    index.remove(1, spec)
    assert found(index, "a/bc") == [2]
    index.remove(2, spec)
    assert found(index, "a/bc") == []
