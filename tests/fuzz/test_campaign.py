"""The fuzzer detects failures and reports how to reproduce them."""

import time
from collections.abc import Callable

import pytest

from tests.fuzz.campaign import Fault, Feed, Target, run

SAMPLES = (b"aaaa", b"key=value", b"\x93\x01\x02\x03")


def target(feed: Feed) -> Target:
    return Target("a reader that is made for a test", lambda: SAMPLES, lambda: feed)


def raises(data: bytes) -> str:
    return data.decode()


def dawdles(data: bytes) -> str:
    until = time.process_time() + (0.05 if b"\xdc" in data else 0.0)
    while time.process_time() < until:
        pass
    return "read"


def hoards(data: bytes) -> str:
    claimed = bytearray(100 << 20) if b"\xdc" in data else b""
    return str(len(claimed))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("feed", "complaint"),
    [(raises, "UnicodeDecodeError"), (dawdles, " s for "), (hoards, " MiB for ")],
)
def test_an_input_that_is_too_much_ends_the_run_and_is_shown(feed: Feed, complaint: str) -> None:
    with pytest.raises(Fault, match=complaint) as caught:
        run(target(feed), seconds=20.0, seed=1)

    culprit = bytes.fromhex(str(caught.value).splitlines()[-1])
    assert feed is raises or b"\xdc" in culprit


def remembering(seen: list[bytes]) -> Callable[[bytes], str]:
    def feed(data: bytes) -> str:
        seen.append(data)
        return str(len(data) % 7)

    return feed


@pytest.mark.slow
def test_a_seed_makes_the_same_inputs_again() -> None:
    first, second = list[bytes](), list[bytes]()

    run(target(remembering(first)), seconds=0.05, seed=7)
    run(target(remembering(second)), seconds=0.05, seed=7)

    common = min(len(first), len(second))
    assert common > len(SAMPLES)
    assert first[:common] == second[:common]
