"""Liveness bugs: safety holds, but an operation never finishes or the cluster never idles."""

from __future__ import annotations

from tests.raft.planted.planting import Bug, Edit

_REPLICATION = "raft.server.replication:Replication."

BUGS = (
    Bug(
        "snapshot-after-snapshot",
        "What follows a snapshot is compacted while the snapshot is on its way: under steady "
        "writes the follower is sent the next one, and never catches up.",
        (
            Edit(
                _REPLICATION + "keep_for_followers",
                "if peer.match >= core.snapshot.index:",
                "if True:",
            ),
        ),
        (
            "server.test_replication::test_entries_after_a_snapshot_in_flight_are_retained_up_to_a_limit",
        ),
    ),
    Bug(
        "early-chunks-dropped",
        "Chunks of a snapshot that overtake others are dropped, and sent again and again.",
        (
            Edit(
                "raft.server.snapshot_receiving:SnapshotReceiving.on_chunk",
                "self._early[message.offset] = message.chunk",
                "pass",
            ),
        ),
        (
            "server.test_snapshot_receiving::test_a_chunk_response_reports_the_contiguous_bytes_received",
        ),
    ),
    Bug(
        "early-entries-refused",
        "Entries that overtake others are refused, and all entries in flight are sent again.",
        (
            Edit(
                "raft.server.early_messages:EarlyMessages.keep",
                "index <= core.log.last_index",
                "True",
            ),
        ),
        (
            "server.test_early_messages::test_out_of_order_entries_are_appended_once_the_gap_is_filled",
        ),
    ),
    Bug(
        "never-asleep-again",
        "A follower that could not be reached for a moment counts as unknown until the next "
        "write: its idle group never sleeps.",
        (Edit(_REPLICATION + "on_heartbeat_response", "elif peer.state is PROBE:", "elif False:"),),
        ("server.test_quiescence::test_a_group_sleeps_again_after_a_short_disconnect",),
    ),
)
