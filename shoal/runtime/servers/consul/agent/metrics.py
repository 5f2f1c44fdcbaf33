"""An agent's metrics, under the names that Consul's dashboards and alerts use.

Names contain dots, as in Consul's JSON; the Prometheus format uses underscores instead.
Durations are in milliseconds, unless the metric's name gives another unit (`_ns`, `_seconds`).

Source: Consul's documentation of its telemetry, and the metrics of Consul 1.7.3.
"""

from __future__ import annotations

import asyncio
import gc
import sys
import time
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from math import isnan, nan
from statistics import fmean, pstdev
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from raft import Role
from shoal.base import platforms
from shoal.metrics import Distribution, Family, counter, gauge, render, summary
from shoal.metrics.families import Labels
from shoal.runtime.node.readable import until_readable
from shoal.runtime.servers.consul.agent.servers import consensus
from shoal.runtime.servers.consul.state.tree import path

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent

#: Distributions, keyed by metric name and then by labels.
Observed: TypeAlias = dict[str, Mapping[Labels, Distribution]]

#: The interval in seconds over which Consul aggregates timers in its JSON.
INTERVAL: Final = 10.0


async def as_text(agent: Agent) -> str:
    """Return the metrics in the Prometheus text format."""
    figures, help_ = await _figures(agent), agent.telemetry.help
    times = [summary(name, help_.get(name, name), each) for name, each in _times(agent).items()]
    for_alerts = agent.node.alert_metrics(agent.https_context)
    return render([*figures, *times, *_process(agent), *for_alerts])


async def as_json(agent: Agent) -> dict[str, Any]:
    """Return the metrics in Consul's JSON format; counters are totals since the agent started."""
    gauges, counters = [], []
    age = max(1.0, time.monotonic() - agent.began)
    for family in await _figures(agent):
        for value, labels, _ in family.samples:
            named = {"Name": family.name, "Labels": dict(labels)}
            if family.kind == "counter" and value:
                once = {"Min": 1, "Max": 1, "Mean": 1, "Stddev": 0}
                counters.append(named | {"Count": value, "Sum": value, "Rate": value / age} | once)
            elif family.kind == "gauge" and not isnan(value):
                gauges.append(named | {"Value": value})
    return {
        "Timestamp": datetime.now(UTC).strftime("%Y-%m-%d %H:%M:%S +0000 UTC"),
        "Gauges": gauges,
        "Points": [],
        "Counters": counters,
        "Samples": [
            {"Name": name, "Labels": dict(labels)} | _summed_up(values)
            for name, observed in _times(agent).items()
            for labels, times in observed.items()
            if (values := times.since(INTERVAL))
        ],
    }


def _summed_up(values: list[float]) -> dict[str, float]:
    """Return the count, rate, sum, minimum, maximum, mean and standard deviation of `values`.

    The rate is the sum divided by `INTERVAL` seconds. `values` must be sorted in ascending order.
    """
    total = sum(values)
    return {
        "Count": len(values),
        "Rate": total / INTERVAL,
        "Sum": total,
        "Min": values[0],
        "Max": values[-1],
        "Mean": fmean(values),
        "Stddev": pstdev(values),
    }


# --- times


def _times(agent: Agent) -> Observed:
    """Return the recorded values of all summary metrics, such as latencies, by metric name.

    Each call first records the current lengths of the Serf queues. On the leader, the call also
    records the time since the last contact with each follower.
    """
    telemetry, node = agent.telemetry, agent.node
    figures = node.machine.events.statistics()
    for queue in ("Event", "Intent", "Query"):
        telemetry.observe(f"consul.serf.queue.{queue}", float(figures[f"{queue.lower()}_queue"]))
    if node.leads and node.machine.store is not None:
        for peer in node.machine.store.raft.status().peers:
            telemetry.observe("consul.raft.leader.lastContact", peer.silent_for * 1000)
    observed: Observed = {name: {(): times} for name, times in telemetry.observed.items()}
    for (method, route), times in telemetry.requests.items():
        place = route.partition("*")[0].strip("/").replace("/", ".") + "._" * _has_argument(route)
        observed[f"consul.http.{method}.{place}"] = {(): times}
    observed["consul.api.http"] = {
        (("method", method), ("path", route.partition("*")[0][1:].replace("/", "_"))): times
        for (method, route), times in telemetry.requests.items()
    }
    if (timings := node.timings) is not None:
        observed["consul.raft.commitTime"] = {(): timings.commits.scaled(1000)}
        observed["consul.raft.leader.dispatchLog"] = {(): timings.syncs.scaled(1000)}
    return observed


def _has_argument(route: str) -> bool:
    """Return whether a route has a path parameter, such as the key in `/v1/kv/<key>`.

    Consul's metric names show such a parameter as `_`.
    """
    return route.endswith("/") or "*" in route


# --- gauges and counters


async def _figures(agent: Agent) -> list[Family]:
    """Return all of the agent's gauges and counters, except the `process_*` metrics."""
    figures = [*_gossip(agent), *_runtime(agent)]
    if (replica := agent.node.replica_here) is not None:
        await until_readable(replica)
        figures += [*_raft(agent), *_state(agent), *await _autopilot(agent)]
    counts = agent.telemetry.counts.items()
    return figures + [counter(name, agent.telemetry.help[name], count) for name, count in counts]


def _gossip(agent: Agent) -> Iterator[Family]:
    """Yield the datacenter's membership metrics, as this node observes the membership."""
    machine = agent.node.machine
    gossip, events = machine.membership.stats, machine.events.stats
    roles = [member.tags.get("role") for member in agent.node.core.members]
    yield gauge("consul.members.servers", "Number of live servers.", roles.count("consul"))
    yield gauge("consul.members.clients", "Number of live client agents.", roles.count("node"))
    yield counter("consul.serf.member.join", "Member join events.", events.member_join)
    yield counter("consul.serf.member.update", "Member update events.", events.member_update)
    yield counter("consul.serf.member.left", "Member leave events.", events.member_left)
    yield counter("consul.serf.member.failed", "Member failure events.", events.member_failed)
    yield counter(
        "consul.serf.member.flap", "Members that rejoined soon after failing.", events.member_flap
    )
    yield counter("consul.serf.events", "User events received.", events.events)
    health = machine.membership.health
    yield gauge("consul.memberlist.health.score", "Local health score; 0 is healthy.", health)
    yield counter(
        "consul.memberlist.msg.suspect",
        "Times that a member was suspected of having failed.",
        gossip.suspicions,
    )
    yield counter("consul.memberlist.msg.dead", "Members declared dead.", gossip.suspicions_expired)
    yield counter("consul.memberlist.udp.sent", "Bytes of gossip packets sent.", gossip.bytes_sent)
    yield counter(
        "consul.memberlist.udp.received", "Bytes of gossip packets received.", gossip.bytes_received
    )
    yield counter(
        "consul.memberlist.tcp.connect", "Gossip TCP connections opened.", gossip.streams_opened
    )
    yield counter(
        "consul.memberlist.tcp.accept", "Gossip TCP connections accepted.", gossip.streams_accepted
    )


def _raft(agent: Agent) -> Iterator[Family]:
    store = agent.node.machine.store
    assert store is not None
    raft, status = store.raft.stats, store.raft.status()
    leads = int(status.role is Role.LEADER)
    yield gauge("consul.server.isLeader", "Whether this server is the leader.", leads)
    yield counter("consul.raft.apply", "Entries proposed as the leader.", raft.proposed)
    yield counter(
        "consul.raft.state.candidate", "Elections that this server started.", raft.elections
    )
    yield counter("consul.raft.state.leader", "Elections that this server won.", raft.elections_won)
    yield gauge("consul.raft.peers", "Number of voting servers.", len(status.configuration.voters))
    yield gauge(
        "consul.raft.applied.index", "Index of the last applied log entry.", status.applied_index
    )
    yield gauge("consul.raft.last.index", "Index of the last log entry.", status.last_index)


def _state(agent: Agent) -> Iterator[Family]:
    """Yield gauges for the number of nodes, service instances and KV entries in the datacenter."""
    replica = agent.node.replica_here
    assert replica is not None
    store, here = replica.store, agent.settings.datacenter
    for name, about, count in (
        ("nodes", "Nodes in the catalog.", store.count(path("nodes", ""))),
        (
            "service_instances",
            "Service instances in the catalog.",
            store.count(path("services", "")),
        ),
        ("kv_entries", "Keys in the KV store.", store.count("")),
    ):
        yield gauge(f"consul.state.{name}", about, {here: count}, "datacenter")


async def _autopilot(agent: Agent) -> list[Family]:
    """Return the autopilot health metrics, which are NaN except on the leader."""
    healthy = tolerance = nan
    if agent.node.leads:
        known = await consensus(agent)
        healthy, tolerance = int(known.is_healthy), known.tolerance
    return [
        gauge("consul.autopilot.healthy", "Whether all servers are healthy.", healthy),
        gauge(
            "consul.autopilot.failure_tolerance",
            "Servers that can fail without a loss of quorum.",
            tolerance,
        ),
    ]


# --- the process


def _runtime(agent: Agent) -> Iterator[Family]:
    usage = platforms.usage()
    runs = sum(each["collections"] for each in gc.get_stats())
    yield gauge(
        "consul.runtime.alloc_bytes", "Resident memory in bytes.", usage.resident_memory or 0
    )
    yield gauge("consul.runtime.sys_bytes", "Virtual memory in bytes.", usage.virtual_memory or 0)
    yield gauge(
        "consul.runtime.heap_objects",
        "Memory blocks that Python has allocated.",
        sys.getallocatedblocks(),
    )
    yield gauge(
        "consul.runtime.num_goroutines", "Number of asyncio tasks.", len(asyncio.all_tasks())
    )
    yield gauge("consul.runtime.total_gc_runs", "Runs of the garbage collector.", runs)
    pauses = agent.telemetry.observed["consul.runtime.gc_pause_ns"].sum
    yield gauge(
        "consul.runtime.total_gc_pause_ns", "Total garbage collection time in nanoseconds.", pauses
    )


def _process(agent: Agent) -> Iterator[Family]:
    """Yield the standard `process_*` metrics that Prometheus client libraries export."""
    seconds, resident, size, files = platforms.usage()
    began = time.time() - (time.monotonic() - agent.began)
    limit = platforms.files_max()
    yield counter("process_cpu_seconds_total", "User and system CPU time in seconds.", seconds)
    yield gauge(
        "process_start_time_seconds",
        "Start time of the agent in seconds since the Unix epoch.",
        began,
    )
    yield gauge("process_max_fds", "Maximum number of file descriptors.", limit)
    for name, what, value in (
        ("process_open_fds", "Number of open file descriptors.", files),
        ("process_virtual_memory_bytes", "Virtual memory in bytes.", size),
        ("process_resident_memory_bytes", "Resident memory in bytes.", resident),
    ):
        if value is not None:
            yield gauge(name, what, value)
