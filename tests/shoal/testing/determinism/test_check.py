from functools import partial

import pytest

import kvstore as kv
import shoal.testing
from raft.statemachine import for_extension
from shoal.testing import check_determinism
from shoal.testing.determinism import check
from shoal.testing.determinism.factors import CAUSES, PROCESS, Factors
from shoal.testing.determinism.replica import Difference
from tests.raft.catalogue import processes as apps
from tests.raft.catalogue.processes import COMMANDS, Notes

DIFFERENCE = Difference("it differs", "1", "2")


@pytest.mark.slow
def test_a_difference_names_the_command_the_values_and_the_cause(vary):
    vary("clock", "hash_seed")
    with pytest.raises(AssertionError) as caught:
        check_determinism(apps.Today, iter(COMMANDS))
    assert str(caught.value).splitlines() == [
        "Today is not deterministic: the digest differs at the command b'1' (log index 3)",
        """  one replica: b'{"1": "2020-06-17"}'""",
        """  another:     b'{"1": "2001-09-12"}'""",
        f"Cause: {CAUSES['clock']}.",
    ]


@pytest.mark.slow
def test_an_exception_on_one_replica_is_a_difference(vary):
    vary("restores", number=-1)
    with pytest.raises(AssertionError, match=r"(?s)in restore.*KeyError.*Cause: a restart"):
        check_determinism(apps.RestoreRaises, COMMANDS)


@pytest.mark.slow
def test_harmless_side_effects_pass(vary):
    vary(*Factors._fields, number=1)
    check_determinism(apps.Harmless, COMMANDS, queries=COMMANDS)


@pytest.mark.slow
def test_an_extended_store_passes_across_an_upgrade(vary):
    vary(*Factors._fields, number=-4)
    put, get = map(kv.encode_command, [kv.Put("a", b"1", ttl=kv.seconds(3)), kv.Get("a")])
    own = for_extension(b"1")
    check_determinism(partial(apps.store_with, Notes), [put, own], queries=[get, own])


def test_factors_that_only_differ_together_are_both_named():
    def replay(variants):
        return (DIFFERENCE if each.restores and each.hash_seed == 5 else None for each in variants)

    _, causes = check._find_cause(replay, Factors((3,), hash_seed=5, random_seed=5), DIFFERENCE)
    assert causes == [CAUSES["restores"], CAUSES["hash_seed"]]


@pytest.mark.parametrize("runs", ["..x", "....x", ".....xx."])
def test_a_coincidence_is_not_blamed_on_a_factor(runs):
    outcomes = (DIFFERENCE if each == "x" else None for each in runs)

    def replay(variants):
        return (next(outcomes) for _ in variants)

    assert check._find_cause(replay, Factors(hash_seed=5), DIFFERENCE)[1] == [PROCESS]


def test_long_values_are_shown_where_they_differ():
    report = check._report(Difference("", "old".center(9999), "new".center(9999)), [])
    assert " old " in report
    assert " new " in report
    assert len(report) < 500


@pytest.mark.parametrize(
    ("factory", "commands", "error", "message"),
    [
        (Notes, [], ValueError, "must not be empty"),
        (Notes, b"12", TypeError, "a list of bytes"),
        (Notes, ["1"], TypeError, "must contain bytes, not '1'"),
        (Notes(), COMMANDS, TypeError, "a class or a function"),
        (lambda: apps.store_with(Notes), COMMANDS, TypeError, "cannot import the factory"),
        (type("Local", (Notes,), {}), COMMANDS, TypeError, "cannot import the factory"),
    ],
)
def test_bad_arguments_are_refused(factory, commands, error, message):
    with pytest.raises(error, match=message):
        check_determinism(factory, commands)


def test_the_package_loads_each_of_its_names():
    for name in shoal.testing.__all__:
        assert name in dir(shoal.testing)
        assert getattr(shoal.testing, name).__name__ == name
    assert not hasattr(shoal.testing, "missing")
