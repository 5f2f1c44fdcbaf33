"""What comes of asking a member for the others: the members, or the reason why there are none."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from memberlist.errors import DecodeError
from memberlist.node import Address, Node
from memberlist.wire.messages import ErrorReply, PushPull
from shoal.errors import Unreachable
from shoal.reasons import reason
from shoal.text import place


def members_in(answer: object, address: Address, key: bytes | None) -> tuple[Node, ...]:
    """Return the members in the answer of an address; None stands for an end without one.

    Raises:
        Unreachable: It has none.
    """
    match answer:
        case PushPull():
            return tuple(answer.nodes)
        case ErrorReply():
            raise Unreachable(f"{place(address)} refuses: {answer.text}")
        case _:
            raise Unreachable(f"{place(address)} ends without an answer: {_guess(key)}")


@contextmanager
def explained(address: Address, key: bytes | None, patience: float) -> Iterator[None]:
    """Raise `Unreachable` for whatever goes wrong while a member is asked.

    Args:
        address: The member's address.
        key: The cluster's key, if it encrypts.
        patience: The seconds after which the block raises `TimeoutError`.
    """
    try:
        yield
    except TimeoutError:
        raise Unreachable(f"no answer from {place(address)} within {patience:g} s") from None
    except DecodeError as error:
        text = f"can't read what {place(address)} answers: {_guess(key)}"
        raise Unreachable(text) from error
    except (OSError, UnicodeError) as error:
        raise Unreachable(f"can't reach {place(address)}: {reason(error)}") from error


def _guess(key: bytes | None) -> str:
    other = "a key" if key is None else "another key, or none"
    return f"it is no member, or its cluster has {other}"
