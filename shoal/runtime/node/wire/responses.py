"""The responses to client requests.

These are plain classes rather than attrs classes, which are slower to create and to import.
Creation time matters because a busy server creates ten thousand responses per second. Import time
matters because it dominates the run time of short CLI commands.
"""

from __future__ import annotations

from typing import ClassVar, TypeAlias


class _Answer:
    """The base class of responses. Treat instances as immutable."""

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
    """The response that confirms the registration of a new Raft client session.

    Attributes:
        session: The session ID.
    """

    __slots__ = __match_args__ = ("session",)

    def __init__(self, session: int) -> None:
        self.session = session


class Done(_Answer):
    """The response to a request that was executed.

    If the request is a write, the write was applied exactly once.

    Attributes:
        result: The encoded result; b"" if there is no result. The encoding depends on the request.
            The result of a store command is encoded by `kvstore.encode_result`.
    """

    __slots__ = __match_args__ = ("result",)

    def __init__(self, result: bytes) -> None:
        self.result = result


class Oversized(_Answer):
    """The request was executed, but its response exceeds the size limit and was discarded."""

    __slots__ = ()


class Gone(_Answer):
    """The command's Raft client session has ended or never existed.

    The server did not apply the command this time. If the client sent the same command earlier,
    that earlier request may have been applied.
    """

    __slots__ = ()


class Refused(_Answer):
    """The request was rejected, for example because it is malformed or not allowed.

    A rejected attempt normally has no effect, but a keyring change that fails in one datacenter may
    have been applied in others. The client should not resend the request.

    Attributes:
        reason: The error message.
    """

    __slots__ = __match_args__ = ("reason",)

    def __init__(self, reason: str) -> None:
        self.reason = reason


class Retry(_Answer):
    """This attempt failed. Resend the request unchanged, possibly to another server.

    A failed attempt to write may still take effect. Resending is safe, because the servers use the
    write's Raft client session to detect duplicates.

    Attributes:
        reason: Why the attempt failed.
        leader: The ID of the server to try next, which is usually the leader; None if unknown.
    """

    __slots__ = __match_args__ = ("reason", "leader")

    def __init__(self, reason: str, leader: str | None = None) -> None:
        self.reason = reason
        self.leader = leader


Answer: TypeAlias = Opened | Done | Oversized | Gone | Refused | Retry


class Answered(_Answer):
    """An output of `ReplicatedStore` that delivers the response to a request.

    Attributes:
        request: The number that `ReplicatedStore.execute` or `query` returned.
        answer: The response.
    """

    __slots__ = __match_args__ = ("request", "answer")

    def __init__(self, request: int, answer: Answer) -> None:
        self.request = request
        self.answer = answer
