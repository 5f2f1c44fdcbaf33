"""Argument validation."""

from random import Random
from typing import Any

import pytest

from serfevents import Config, SerfEvents
from serfevents.arguments import (
    check_address,
    check_bytes,
    check_name,
    check_text,
    check_time,
)


def test_valid_arguments_are_returned() -> None:
    assert check_bytes(b"x", "it") == b"x"
    assert check_text("x", "it") == "x"
    assert check_name("x" * 128) == "x" * 128
    assert check_time(1) == 1
    assert check_address(("2001:DB8::1", 1)) == ("2001:db8::1", 1)


@pytest.mark.parametrize("name", ["", "x" * 129, "é" * 65])
def test_a_name_has_1_to_128_bytes(name: str) -> None:
    with pytest.raises(ValueError, match="1 to 128 bytes"):
        check_name(name)


@pytest.mark.parametrize(
    "address",
    ["10.0.0.1:1", ("", 1), ("10.0.0.1", 0), ("10.0.0.1", 65536), ("::", 1), ("host", 1), (1, 2)],
)
def test_an_address_is_one_that_others_can_reach(address: Any) -> None:
    with pytest.raises(ValueError):  # noqa: PT011 -- also what ipaddress says of a host name
        check_address(address)


def test_wrong_types_are_named() -> None:
    with pytest.raises(TypeError, match="it must be bytes, not str"):
        check_bytes("x", "it")  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="it must be a string, not bytes"):
        check_text(b"x", "it")  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="seconds, not str"):
        check_time("x")  # type: ignore[arg-type]


@pytest.mark.parametrize("now", [float("inf"), float("nan"), 2e12, -2e12])
def test_a_time_is_finite_and_fine(now: float) -> None:
    with pytest.raises(ValueError, match="finite"):
        check_time(now)


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        ({"rng": 1}, "rng must be a Random, not int"),
        ({"config": None}, "config must be a Config, not NoneType"),
    ],
)
def test_an_argument_of_another_class_is_named(arguments: dict[str, Any], complaint: str) -> None:
    needed: dict[str, Any] = {"config": Config(), "rng": Random(1), "now": 0.0}

    with pytest.raises(TypeError, match=complaint):
        SerfEvents("a", ("10.0.0.1", 7946), **(needed | arguments))


def test_a_refused_machine_draws_nothing() -> None:
    rng = Random(1)

    with pytest.raises(ValueError, match="peers cannot reach"):
        SerfEvents("a", ("0.0.0.0", 7946), rng=rng, now=0.0)

    assert rng.getstate() == Random(1).getstate()
