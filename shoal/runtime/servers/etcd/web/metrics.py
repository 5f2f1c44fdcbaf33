"""A server's Prometheus metrics, which have the names that etcd's dashboards and alerts use.

Source: etcd's documentation "Metrics"; etcd contrib/mixin, for the dashboards' queries.
"""

from __future__ import annotations

import ssl
import time
from collections.abc import Iterator
from typing import Final

from kvstore.dialects.etcd.messages import Code
from shoal.base import platforms
from shoal.metrics import Family, Sample, counter, gauge, render
from shoal.metrics.families import Labels
from shoal.runtime.servers.etcd.services.backend import VERSION, Backend
from shoal.runtime.servers.etcd.services.watches import Watching
from shoal.runtime.servers.etcd.web.calls import Telemetry

_STARTED: Final = time.time()

_STREAMS: Final = {
    **dict.fromkeys(("Watch", "LeaseKeepAlive", "ServerReflectionInfo"), "bidi_stream"),
    **dict.fromkeys(("Snapshot", "Observe"), "server_stream"),
}


def metrics(
    backend: Backend, watching: Watching, telemetry: Telemetry, tls: ssl.SSLContext | None
) -> str:
    """Return all metrics in the format that Prometheus reads."""
    return render(
        [
            *_state(backend),
            *_peers(backend),
            *_watches(backend, watching),
            *_calls(telemetry),
            *_process(),
            *backend.node.alert_metrics(tls),
        ]
    )


def _calls(telemetry: Telemetry) -> Iterator[Family]:
    started = [Sample(count, _labels(path)) for path, count in telemetry.started.items()]
    yield Family("grpc_server_started_total", "counter", "gRPC calls started.", started)
    handled = [
        Sample(count, (*_labels(path), ("grpc_code", _name(code))))
        for (path, code), count in telemetry.handled.items()
    ]
    yield Family("grpc_server_handled_total", "counter", "gRPC calls completed.", handled)
    failed = sum(
        count for (_, code), count in telemetry.handled.items() if code == Code.UNAVAILABLE
    )
    yield counter(
        "etcd_server_proposals_failed_total",
        "gRPC calls that failed with the code Unavailable.",
        failed,
    )
    prefix = "etcd_network_client_grpc"
    yield counter(
        f"{prefix}_received_bytes_total", "Bytes received from gRPC clients.", telemetry.received
    )
    yield counter(f"{prefix}_sent_bytes_total", "Bytes sent to gRPC clients.", telemetry.sent)


def _labels(path: str) -> Labels:
    _, service, method = path.split("/")
    kind = _STREAMS.get(method, "unary")
    return (("grpc_type", kind), ("grpc_service", service), ("grpc_method", method))


def _peers(backend: Backend) -> Iterator[Family]:
    timings = backend.node.timings
    for name, label, counts in (
        ("sent", "To", timings.sent),
        ("received", "From", timings.received),
    ):
        samples = [
            Sample(size, ((label, f"{backend.number(id_):x}"),)) for id_, size in counts.items()
        ]
        text = f"Bytes of Raft messages {name}, by peer."
        yield Family(f"etcd_network_peer_{name}_bytes_total", "counter", text, samples)


def _watches(backend: Backend, watching: Watching) -> Iterator[Family]:
    yield gauge("etcd_debugging_mvcc_watcher_total", "Number of watches.", backend.etcd.watch_count)
    yield gauge(
        "etcd_debugging_mvcc_watch_stream_total", "Number of watch streams.", watching.stream_count
    )


def _name(code: int) -> str:
    return Code(code).name.title().replace("_", "") if code else "OK"


def _state(backend: Backend) -> Iterator[Family]:
    node, raft, etcd = backend.node, backend.node.raft, backend.etcd
    size = backend.size
    server = "etcd_server"
    yield gauge(f"{server}_has_leader", "Whether a leader is known.", int(bool(raft.leader)))
    yield gauge(f"{server}_is_leader", "Whether this server is the leader.", int(node.leads))
    is_learner = backend.member_id in backend.copy.state.learners
    yield gauge(f"{server}_is_learner", "Whether this server is a learner.", int(is_learner))
    changes = node.timings.elections
    name = f"{server}_leader_changes_seen_total"
    yield counter(name, "Number of leader changes that this server has seen.", changes.count)
    name = f"{server}_proposals_committed_total"
    yield gauge(name, "Index of the last committed log entry.", raft.commit_index)
    yield gauge(
        f"{server}_proposals_applied_total",
        "Index of the last applied log entry.",
        backend.copy.index,
    )
    pending = raft.last_index - backend.copy.index
    yield gauge(
        f"{server}_proposals_pending", "Number of log entries that are not applied yet.", pending
    )
    yield gauge(f"{server}_quota_backend_bytes", "Storage quota in bytes.", backend.quota)
    yield gauge(
        f"{server}_version",
        "Always 1; the label is the server version.",
        {VERSION: 1},
        "server_version",
    )
    yield gauge(
        f"{server}_id",
        "Always 1; the label is the member ID.",
        {f"{backend.member_id:x}": 1},
        "server_id",
    )
    yield gauge(
        "etcd_cluster_version",
        "Always 1; the label is the cluster version.",
        {"3.5": 1},
        "cluster_version",
    )
    yield gauge(
        "etcd_debugging_mvcc_compact_revision",
        "The last compacted revision.",
        etcd.compacted_revision,
    )
    yield gauge("etcd_mvcc_db_total_size_in_bytes", "Database size in bytes.", size)
    yield gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "Used database size in bytes.", size)
    yield gauge("etcd_debugging_mvcc_keys_total", "Number of keys.", backend.copy.store.count(""))
    yield gauge(
        "etcd_debugging_mvcc_current_revision", "The current revision of the store.", etcd.revision
    )
    leases = len(etcd.lease_leases().leases)
    yield gauge("etcd_debugging_lease_total", "Number of leases.", leases)
    for name, what, times in (
        ("etcd_disk_wal_fsync_duration_seconds", "Latency of log fsyncs.", node.timings.syncs),
        ("etcd_disk_backend_commit_duration_seconds", "Latency of commits.", node.timings.commits),
    ):
        yield Family(name, "histogram", what, tuple(times.histogram()))


def _process() -> Iterator[Family]:
    seconds, resident, _, files = platforms.usage()
    yield counter("process_cpu_seconds_total", "CPU time in seconds.", seconds)
    yield gauge(
        "process_start_time_seconds",
        "Process start time in seconds since the Unix epoch.",
        _STARTED,
    )
    if files is not None:
        yield gauge("process_open_fds", "Number of open file descriptors.", files)
    if resident is not None:
        yield gauge("process_resident_memory_bytes", "Resident memory in bytes.", resident)
    yield gauge("process_max_fds", "File descriptor limit.", platforms.files_max())
