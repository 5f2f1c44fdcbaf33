"""Many Raft groups in one process, and the life cycle of their replicas.

`Groups` is a sans-I/O state machine, like `Raft`. It runs the timers of all groups on one host,
batches their messages into frames, and combines their disk writes for `raft.wal.GroupStorage`. Idle
groups stop their heartbeats. `Groups` also creates, moves and removes replicas. Its
`HostMonitor` detects failed hosts, and reports the groups that are stuck.

Source: CockroachDB, "Scaling Raft" (2015), on coalesced heartbeats; CockroachDB and TiKV on replica
IDs and tombstones.
"""

# The modules, in a suggested reading order:
# - `groups`: the public state machine; `outputs` and `views`: what a driver gets from it.
# - `group`: one replica; `replicas`: their life cycle; `identity`: their IDs and durable records.
# - `batches`: frames and shared writes; `budget`: the memory of the logs.
# - `notices`: the messages between hosts outside Raft; `inbox` handles them; `disks`: lost disks.
# - `changes/`: `requests` and `repairs` are the pending calls, and `mover` is the leader's part.
#   `bootstrap` builds a group's first state, and `transfers` limits concurrent snapshots.
# - `removal/`: `tombstones` and `fences` keep replicas from returning. `removals` tells the other
#   hosts, `announcements` repeats the notices, and `drop_calls` wait for the confirmations.
# - `monitoring/`: `heartbeats` between hosts, each replica's `health`, and the `monitor` of both.
# - `overload/`: the `admission` of requests, and the `pacing` of elections.
# - For a simple loop: `draining` and `driver` implement `pump`.

from __future__ import annotations

from raft.groups.driver import pump
from raft.groups.group import Machine
from raft.groups.groups import Groups
from raft.groups.identity import Replica
from raft.groups.monitoring.monitor import HostMonitor
from raft.groups.outputs import (
    CompactionNeeded,
    Event,
    FrameRejected,
    GroupOutput,
    Output,
    ReplicaFailed,
    ReplicaMissing,
    SendFrame,
    UnknownGroup,
)
from raft.groups.views import ReplicaView
from raft.outputs import PersistGroups, ReplicaCreated, ReplicaRemoved

__all__ = [
    "CompactionNeeded",
    "Event",
    "FrameRejected",
    "GroupOutput",
    "Groups",
    "HostMonitor",
    "Machine",
    "Output",
    "PersistGroups",
    "Replica",
    "ReplicaCreated",
    "ReplicaFailed",
    "ReplicaMissing",
    "ReplicaRemoved",
    "ReplicaView",
    "SendFrame",
    "UnknownGroup",
    "pump",
]
