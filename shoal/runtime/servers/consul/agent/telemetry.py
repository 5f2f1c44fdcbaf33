"""An agent's counters and timers, with Consul's names and units.

Source: Consul's documentation of its telemetry, and the metrics of Consul 1.7.3.
"""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager
from time import perf_counter
from typing import Final

from shoal.metrics import Distribution, Recorder

#: Counters, and their descriptions.
COUNTERS: Final = {
    "consul.client.rpc": "Requests from this agent to the servers.",
    "consul.client.rpc.exceeded": "Rate-limited requests; always 0, as there is no limit.",
    "consul.client.rpc.failed": "Requests to which no server responded.",
    "consul.rpc.query": "Read requests from this agent to the servers.",
    "consul.rpc.request": "Write requests from this agent to the servers.",
}

#: The metrics that are recorded as distributions, and their descriptions. Durations are in
#: milliseconds unless the description gives another unit.
TIMES: Final = {
    "consul.acl.ResolveToken": "Milliseconds to resolve an ACL token to its permissions.",
    "consul.acl.login": "Milliseconds per ACL login.",
    "consul.acl.logout": "Milliseconds per ACL logout.",
    **{
        f"consul.acl.{kind}.{done}": f"Milliseconds to {change} an ACL {what}."
        for kind, what in (
            ("authmethod", "auth method"),
            ("bindingrule", "binding rule"),
            ("policy", "policy"),
            ("role", "role"),
            ("token", "token"),
        )
        for done, change in (("upsert", "create or update"), ("delete", "delete"))
    },
    "consul.catalog.deregister": "Milliseconds per catalog deregistration.",
    "consul.catalog.register": "Milliseconds per catalog registration.",
    "consul.dns.domain_query": "Milliseconds per forward DNS lookup.",
    "consul.dns.ptr_query": "Milliseconds per reverse DNS lookup.",
    "consul.kvs.apply": "Milliseconds per write to the KV store.",
    "consul.raft.leader.lastContact": (
        "Milliseconds since the leader's last contact with a follower."
    ),
    "consul.runtime.gc_pause_ns": "Garbage collection pauses, in nanoseconds.",
    "consul.serf.queue.Event": "Number of user events in the gossip queue.",
    "consul.serf.queue.Intent": "Number of join and leave intents in the gossip queue.",
    "consul.serf.queue.Query": "Number of queries in the gossip queue.",
    "consul.prepared-query.apply": "Milliseconds to write or delete a prepared query.",
    "consul.prepared-query.execute": "Milliseconds to execute a prepared query.",
    "consul.session.apply": "Milliseconds to create or destroy a session.",
    "consul.session.renew": "Milliseconds to renew a session.",
    "consul.txn.apply": "Milliseconds per write transaction.",
    "consul.txn.read": "Milliseconds per read-only transaction.",
}

#: Maps the name of a state function, or of its module, to the metric that times the call.
_CALLS: Final = {
    "auth_methods.delete_method": "consul.acl.authmethod.delete",
    "auth_methods.delete_rule": "consul.acl.bindingrule.delete",
    "auth_methods.log_in": "consul.acl.login",
    "auth_methods.log_out": "consul.acl.logout",
    "auth_methods.put_method": "consul.acl.authmethod.upsert",
    "auth_methods.put_rule": "consul.acl.bindingrule.upsert",
    "catalog": "consul.catalog.register",
    "catalog.deregister": "consul.catalog.deregister",
    "keys": "consul.kvs.apply",
    "policies.delete_policy": "consul.acl.policy.delete",
    "policies.delete_role": "consul.acl.role.delete",
    "policies.put_policy": "consul.acl.policy.upsert",
    "policies.put_role": "consul.acl.role.upsert",
    "queries": "consul.prepared-query.apply",
    "queries.execute": "consul.prepared-query.execute",
    "sessions": "consul.session.apply",
    "sessions.renew": "consul.session.renew",
    "tokens": "consul.acl.token.upsert",
    "tokens.delete": "consul.acl.token.delete",
    "transactions": "consul.txn.apply",
    "transactions.read": "consul.txn.read",
}


class Telemetry(Recorder):
    """The counters and timers of one agent.

    Attributes:
        requests: HTTP response times in milliseconds, by method and endpoint path.
    """

    def __init__(self) -> None:
        super().__init__(COUNTERS, TIMES)
        self.requests: dict[tuple[str, str], Distribution] = {}
        self._stopped_at = 0.0

    @contextmanager
    def timed(self, name: str) -> Iterator[None]:
        """Record the duration of a `with` block, in milliseconds, in the metric `name`."""
        began = perf_counter()
        try:
            yield
        finally:
            self.observe(name, since(began))

    @contextmanager
    def watching_collections(self) -> Iterator[None]:
        """Return a context manager that records the duration of each garbage collection pause."""

        def collecting(phase: str, _: dict[str, int]) -> None:
            if phase == "start":
                self._stopped_at = perf_counter()
            else:
                self.observe("consul.runtime.gc_pause_ns", since(self._stopped_at) * 1_000_000)

        gc.callbacks.append(collecting)
        try:
            yield
        finally:
            gc.callbacks.remove(collecting)

    def called(self, call: str, began: float, *, reads: bool = False) -> None:
        """Count a read or write of the replicated state.

        `call` is the name of the read or write function, such as "keys.get". If `_CALLS` lists a
        metric for that function, the call's duration is also recorded. `began` is the
        `perf_counter` time at which the call started.
        """
        self.count("consul.client.rpc")
        self.count("consul.rpc.query" if reads else "consul.rpc.request")
        name = _CALLS.get(call) or (None if reads else _CALLS.get(call.partition(".")[0]))
        if name is not None:
            self.observe(name, since(began))

    def answered(self, method: str, route: str, began: float) -> None:
        """Record the duration of an HTTP request; `began` is its `perf_counter` start time."""
        times = self.requests.get((method, route))
        if times is None:
            times = self.requests[method, route] = Distribution()
        times.observe(since(began))


def since(began: float) -> float:
    """Return the milliseconds since a `perf_counter` timestamp."""
    return (perf_counter() - began) * 1000
