"""Resolves ACL tokens to permissions.

A server looks up the token in its own replica of the state. A client agent queries a server and
caches the result.
"""

from __future__ import annotations

import time
from functools import cache
from typing import Final

from kvstore.acl.authorizer import Authorizer
from kvstore.acl.rules import Policy, Rule
from shoal.runtime.servers.consul.agent.state_client import NO_LEADER, StateClient
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state import rights
from shoal.runtime.servers.consul.state.access import EVERYTHING, READ, WRITE, Access
from shoal.runtime.servers.consul.web.request import Reading

#: Seconds for which a client agent caches a token's permissions. Source: Consul's `token_ttl`.
CACHE_TIME: Final = 30.0

#: The maximum number of ACL tokens whose permissions a client agent caches.
TOKENS_MAX: Final = 4096


@cache
def of_agent_master(node: str) -> Access:
    """Return the permissions of the agent master token on the agent named `node`.

    The token has `agent:write` permission on that agent, and `node:read` permission on all nodes.
    The agent resolves the token locally, so the token works even if no server responds.
    """
    rules = Rule("agent", node, WRITE), Rule("node", "", READ, prefix=True)
    return rights.TokenAccess(
        Authorizer([Policy("master", rules)], allow=False), lists_need_right=False
    )


class AccessCache:
    """A cache of the permissions of the ACL tokens that one agent has resolved.

    Args:
        link: The client that reads the replicated state.
        down_policy: The policy that applies when a token must be looked up but no server responds.
            "allow" grants access, "deny" permits nothing, and any other value keeps using
            cached permissions after they expire.
        default_policy: The ACL default policy. This policy is used only while a server waits for
            its ACL settings to take effect and knows no Raft leader, and only if `down_policy` is
            neither "allow" nor "deny". A default policy of "allow" then permits requests, and
            "deny" makes them fail.
    """

    def __init__(self, link: StateClient, down_policy: str, default_policy: str = "deny") -> None:
        self._default_policy = default_policy
        self._link = link
        self._down_policy = down_policy
        self._known: dict[str, tuple[float, Access]] = {}

    async def of(self, secret: str, *, afresh: bool = False) -> Access:
        """Return the permissions of the ACL token with this `secret`.

        If `afresh` is true, query a server even if the permissions are cached.

        Raises:
            ConsulError: The token is unknown, or the lookup fails. Depending on `down_policy`, a
                failed lookup may return permissions instead of raising; see the class docstring.
        """
        here = await self._local(secret)
        if here is not None:
            return here
        now = time.monotonic()
        known = self._known.get(secret)
        if known is not None and now < known[0] and not afresh:
            return known[1]
        try:
            reply = await self._link.read("", Reading(), rights.resolve, secret)
        except ConsulError as error:
            if error.status == 403:
                self._known.pop(secret, None)
                raise
            if self._down_policy == "allow":
                return EVERYTHING
            if known is None or self._down_policy == "deny":
                raise
            return known[1]
        if len(self._known) >= TOKENS_MAX:
            self._known.clear()
        expires, access = rights.access_from(reply.value)
        left = min(CACHE_TIME, expires - time.time()) if expires else CACHE_TIME
        if reply.value is not None:  # do not cache "ACLs are disabled"; it may change
            self._known[secret] = now + left, access
        return access

    async def _local(self, secret: str) -> Access | None:
        """Return a token's permissions from this server's replica, or None on a client agent.

        A starting server may be unable to resolve tokens until it knows a leader. In that case, the
        ACL down policy decides: "allow" grants access, and "deny" re-raises the error. If the down
        policy is neither "allow" nor "deny", the ACL default policy is used in its place.
        """
        try:
            return await self._link.access(secret)
        except ConsulError as error:
            # As in Consul, the down policy falls back to the default policy.
            policy = self._down_policy
            policy = policy if policy in {"allow", "deny"} else self._default_policy
            if error.text != NO_LEADER or policy != "allow":
                raise
            return rights.TokenAccess(Authorizer([], allow=True), lists_need_right=False)
