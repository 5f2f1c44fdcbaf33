"""The blocking twin of `shoal.Member`, and the part that `shoal.sync.Node` shares."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

from memberlist import Address
from serfevents import Member as Peer
from serfevents import QueryAnswered, QueryFinished
from shoal.engine.backend import core
from shoal.engine.proxies import same_docstring, same_signature
from shoal.member import member
from shoal.member.core import MemberCore
from shoal.member.streams import QueryResponses
from shoal.sync.blocking import BlockingWrapper, Items, awaited, called, iterated

_Original = TypeVar("_Original", bound=MemberCore)
_P = ParamSpec("_P")


class Responses(Items[QueryAnswered]):
    """The responses to one query, for a `for` loop. They can be read once."""

    def __init__(self, wrapper: BlockingWrapper[Any], responses: QueryResponses) -> None:
        super().__init__(wrapper, responses)
        self._responses = responses

    def __iter__(self) -> Self:
        aiter(self._responses)  # raises if they were read already
        return self

    @property
    def outcome(self) -> QueryFinished | None:
        """How many members were queried and how many responded; None until the query finishes."""
        return self._responses.outcome


def _responses(
    method: Callable[Concatenate[Any, _P], QueryResponses],
) -> Callable[Concatenate[Any, _P], Responses]:
    """Return the blocking form of `query`, with the same arguments."""

    @wraps(method)
    def query(wrapper: BlockingWrapper[Any], /, *args: _P.args, **options: _P.kwargs) -> Responses:
        return Responses(wrapper, wrapper.look(lambda core: core.query(*args, **options)))

    return query


class Members(BlockingWrapper[_Original]):
    """The methods of members and nodes."""

    join = awaited(MemberCore.join)
    wait_for = awaited(MemberCore.wait_for)
    set_tags = awaited(MemberCore.set_tags)
    update_address = awaited(MemberCore.update_address)
    fire = awaited(MemberCore.fire)
    respond = awaited(MemberCore.respond)
    nearest = called(MemberCore.nearest)
    distance = called(MemberCore.distance)
    metrics = called(MemberCore.metrics)
    events = iterated(MemberCore.events)
    query = _responses(MemberCore.query)

    @property
    def name(self) -> str:
        """Our own name."""
        return self.original.name

    @property
    def address(self) -> Address:
        """The address at which others reach us."""
        return self.look(lambda original: original.address)

    @property
    def members(self) -> tuple[Peer, ...]:
        """All members that are alive, ourselves included."""
        return self.look(lambda original: original.members)

    @property
    def known(self) -> tuple[Peer, ...]:
        """All members, including those that failed or left not long ago."""
        return self.look(lambda original: original.known)


@same_docstring(member.Member)
class Member(Members[MemberCore]):
    """A member for programs without asyncio, with the methods of `shoal.Member`."""

    @same_signature(MemberCore)
    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(core(MemberCore)(*args, **options))
