"""Request handling that several endpoints share."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Concatenate, ParamSpec, TypeVar

from shoal.runtime.servers.consul.errors import ConsulError, denied
from shoal.runtime.servers.consul.rules.filters import Fields, FilterError, select
from shoal.runtime.servers.consul.rules.policies import BadRules, GrantsNothing, read_rules
from shoal.runtime.servers.consul.state.access import WRITE, Access
from shoal.runtime.servers.consul.state.draft import Draft
from shoal.runtime.servers.consul.state.primary import ELSEWHERE
from shoal.runtime.servers.consul.web.reply import refused
from shoal.runtime.servers.consul.web.request import Request, refuse

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent

P = ParamSpec("P")
T = TypeVar("T")


async def change(
    agent: Agent,
    request: Request,
    function: Callable[Concatenate[Draft, P], T],
    *args: P.args,
    **options: P.kwargs,
) -> T:
    """Run `function`, which writes ACL records, in the local or the primary datacenter.

    The write is first tried in the local datacenter. If the local datacenter responds that only the
    primary datacenter may change the record, the write is retried in the primary datacenter. If the
    request names a datacenter, the write is tried only in the named datacenter.

    Raises:
        ConsulError: `function` rejected the request, or the write failed, for example because no
            leader is available.
    """
    try:
        return await agent.write(request, function, *args, **options)
    except ConsulError as error:
        if error.status != ELSEWHERE or request.datacenter:
            raise
    return await agent.write(request.at(agent.settings.primary), function, *args, **options)


async def access_there(agent: Agent, request: Request) -> Access:
    """Return the permissions of a request's token in the datacenter that the request is for.

    A token's permissions can differ between datacenters.

    Raises:
        ConsulError: The token is unknown in that datacenter, or the datacenter is
            unreachable.
    """
    if agent.datacenters.is_here(request.datacenter):
        return await agent.access(request)
    there = await agent.datacenters.access(agent.token(request), request.datacenter)
    return request.checks.watched(there)


async def need_write(agent: Agent, request: Request) -> None:
    """Reject the request unless its token has the permission `acl:write`."""
    access = await agent.access(request)
    if not access.allows("acl", "", WRITE):
        raise denied()


async def check_rules(agent: Agent, request: Request, text: str, *, legacy: bool = False) -> None:
    """Reject ACL rules that only a stored policy may have; see `GrantsNothing`.

    This check must run before the write is proposed. Stored log entries can have such rules, and
    must replay with the same effect. All other errors in the rules are detected later, when the log
    entry is applied.
    """
    try:
        read_rules(text, legacy=legacy, is_new=True)
    except GrantsNothing as error:
        await need_write(agent, request)
        refuse(500, f"ACL rule compilation failed: {error}" if legacy else str(error))
    except BadRules:
        pass


def filtered(request: Request, fields: Fields, values: Iterable[T]) -> list[T]:
    """Return the values that match the expression in the request's `filter` query parameter.

    Raises:
        ConsulError: The filter is invalid.
    """
    try:
        return select(request.get("filter"), fields, values)
    except FilterError as error:
        text = f"Failed to create boolean expression evaluator: {error}"
        raise refused(ConsulError(500, text), request.route) from None


def node_meta(request: Request) -> dict[str, str]:
    """Return the request's `?node-meta=KEY:VALUE` parameters as a dictionary."""
    pairs = (pair.partition(":") for pair in request.all("node-meta"))
    return {name: value for name, _, value in pairs}


def near(agent: Agent, request: Request) -> str:
    """Return the node name in `?near=`, with `_agent` replaced by this agent's node name.

    The caller sorts results by their estimated round-trip time from that node.
    """
    name = request.get("near")
    return agent.settings.node_name if name == "_agent" else name
