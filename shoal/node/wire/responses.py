"""The answers to clients' requests.

A busy server makes ten thousand a second, and a short command waits for little else than for its
modules. So these are plain classes: attrs would take longer for both.
"""

from __future__ import annotations

from typing import ClassVar, TypeAlias


class _Answer:
    """What answers have in common. Treat them as immutable."""

    __slots__ = ()
    __match_args__: ClassVar[tuple[str, ...]] = ()

    def _values(self) -> tuple[object, ...]:
        return tuple([getattr(self, name) for name in self.__match_args__])

    def __eq__(self, other: object) -> bool:
        if other.__class__ is not self.__class__:
            return NotImplemented
        assert isinstance(other, _Answer)
        return self._values() == other._values()

    def __hash__(self) -> int:
        return self._values().__hash__()

    def __repr__(self) -> str:
        pairs = zip(self.__match_args__, self._values(), strict=True)
        shown = ", ".join(f"{name}={value!r}" for name, value in pairs)
        return f"{self.__class__.__name__}({shown})"


class Opened(_Answer):
    """A session was opened.

    Attributes:
        session: Its id.
    """

    __slots__ = __match_args__ = ("session",)

    def __init__(self, session: int) -> None:
        self.session = session


class Done(_Answer):
    """The request was executed, once.

    Attributes:
        result: The result, as `kvstore.codec.codec.encode_result` encodes it; b"" if it has none.
    """

    __slots__ = __match_args__ = ("result",)

    def __init__(self, result: bytes) -> None:
        self.result = result


class Oversized(_Answer):
    """The request was executed, but the answer is too large to be kept or sent: ask for less."""

    __slots__ = ()


class Gone(_Answer):
    """The session has ended or never existed; the command may have been executed, or not."""

    __slots__ = ()


class Refused(_Answer):
    """The request is malformed. It changed nothing, and would be refused again.

    Attributes:
        reason: Why.
    """

    __slots__ = __match_args__ = ("reason",)

    def __init__(self, reason: str) -> None:
        self.reason = reason


class Retry(_Answer):
    """This attempt failed: send the same request of the session again, perhaps to another server.

    Attributes:
        reason: Why.
        leader: The id of the leader, if it is known.
    """

    __slots__ = __match_args__ = ("reason", "leader")

    def __init__(self, reason: str, leader: str | None = None) -> None:
        self.reason = reason
        self.leader = leader


Answer: TypeAlias = Opened | Done | Oversized | Gone | Refused | Retry


class Answered(_Answer):
    """A request was answered.

    Attributes:
        request: The number that `ReplicatedStore.execute` or `query` returned.
        answer: The answer.
    """

    __slots__ = __match_args__ = ("request", "answer")

    def __init__(self, request: int, answer: Answer) -> None:
        self.request = request
        self.answer = answer
