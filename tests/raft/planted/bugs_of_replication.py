"""Bugs in replication, commitment, snapshots, and their persistence."""

from __future__ import annotations

from tests.raft.planted.planting import Bug, Edit

_APPLYING = "raft.server.applying:Applying."
_DURABILITY = "raft.server.durability:Durability."
_FOLLOWING = "raft.server.following:Following."
_LEADER = "raft.server.leading:Leader."
_PROGRESS = "raft.server.progress:Progress."
_REPLICATION = "raft.server.replication:Replication."
_SERVER = "raft.server.server:Server."

BUGS = (
    Bug(
        "commit-by-counting",
        "Entries of earlier terms are committed by counting replicas (figure 8): another "
        "leader may still replace them.",
        (
            Edit(
                _REPLICATION + "try_commit",
                "index > core.commit and core.log.term_at(index) == core.term",
                "index > core.commit",
            ),
        ),
        (
            "test_scenarios_safety::test_figure_8_an_entry_of_an_earlier_term_that_a_majority_has_can_still_be_replaced",
            "test_paper::test_5_4_2_only_entries_of_its_own_term_are_committed_by_counting",
        ),
    ),
    Bug(
        "leader-without-empty-entry",
        "A new leader does not begin its term with an entry (paper 8): what it took over is not "
        "committed before somebody proposes.",
        (
            Edit(
                _LEADER + "__init__",
                "core.log.append_mark(core.term)",
                "core.log.last_index + 1",
            ),
        ),
        ("test_paper::test_8_a_new_leader_begins_its_term_with_an_empty_entry",),
    ),
    Bug(
        "leader-counts-before-disk",
        "A leader counts its own log before it is durable.",
        (
            Edit(
                _REPLICATION + "committed_index",
                "self._durability.index",
                "self._core.log.last_index",
            ),
        ),
        (
            "server.test_durability::test_a_leader_sends_entries_immediately_but_counts_its_log_only_when_durable",
        ),
    ),
    Bug(
        "joint-commit-by-one-half",
        "In a joint configuration the new voters alone commit.",
        (
            Edit(
                "raft.membership.quorum:quorum_reached",
                "min(reached, quorum_reached(outgoing)) if outgoing else reached",
                "reached",
            ),
        ),
        ("server.test_changing::test_a_joint_configuration_needs_both_majorities",),
    ),
    Bug(
        "learners-count",
        "What a learner has counts for commitment.",
        (
            Edit(
                _REPLICATION + "update_members",
                "in configuration.voters]",
                "in (*configuration.voters, *configuration.learners)]",
            ),
        ),
        ("test_scenarios_safety::test_learners_are_no_part_of_a_quorum",),
    ),
    Bug(
        "acknowledged-before-disk",
        "Entries are acknowledged before they are durable.",
        (Edit(_DURABILITY + "acknowledge", "self.send_when_durable(", "core.send("),),
        (
            "server.test_durability::test_acknowledgements_are_not_merged_across_a_rejection",
            "server.test_durability::test_nothing_is_acknowledged_before_it_is_durable",
        ),
    ),
    Bug(
        "always-truncates",
        "A follower removes what is behind the entry before the new ones, conflict or not: a late "
        "message takes back what was acknowledged.",
        (
            Edit(
                _FOLLOWING + "_merge",
                "missing = log.first_missing(entries)",
                "missing = message.prev_index + 1",
            ),
        ),
        (
            "test_paper::test_5_3_a_follower_replaces_conflicting_entries_and_appends_missing_ones",
            "test_paper::test_figure_2_a_late_append_does_not_remove_acknowledged_entries",
        ),
    ),
    Bug(
        "empty-append-truncates",
        "A message without entries removes what is behind the entry before it.",
        (
            Edit(
                _FOLLOWING + "on_append",
                "    if count:\n        if prev == log.last_index:",
                "    if not count and prev < log.last_index:\n"
                "        log.truncate(prev + 1)\n"
                "        self._durability.truncated(prev + 1)\n"
                "    if count:\n        if prev == log.last_index:",
            ),
        ),
        ("test_scenarios_safety::test_an_empty_append_removes_no_entries",),
    ),
    Bug(
        "commits-what-it-has",
        "A follower commits up to its own last index, not the last new entry's: what is behind "
        "that may not be the leader's (figure 2, rule 5).",
        (
            Edit(
                _FOLLOWING + "on_append",
                "min(message.commit, last_new)",
                "min(message.commit, log.last_index)",
            ),
        ),
        (
            "test_scenarios_safety::test_a_follower_does_not_commit_its_unverified_log_tail",
            "server.test_following::test_a_follower_commits_no_more_than_the_message_proves",
        ),
    ),
    Bug(
        "acknowledges-what-it-has",
        "A follower acknowledges up to its own last index, not the last new entry's.",
        (
            Edit(
                _FOLLOWING + "on_append",
                "self._durability.acknowledge(message.source, last_new)",
                "self._durability.acknowledge(message.source, log.last_index)",
            ),
        ),
        ("test_paper::test_5_3_a_follower_rejects_entries_that_fail_the_consistency_check",),
    ),
    Bug(
        "no-consistency-check",
        "A follower takes entries whatever stands before them.",
        (
            Edit(
                _FOLLOWING + "on_append",
                "if (log.last_term if prev == log.last_index else log.term_at(prev)) != "
                "message.prev_term:",
                "if prev > log.last_index:",
            ),
        ),
        (
            "test_scenarios_safety::test_figure_8_an_entry_of_an_earlier_term_that_a_majority_has_can_still_be_replaced",
            "test_paper::test_5_3_a_follower_rejects_entries_that_fail_the_consistency_check",
        ),
    ),
    Bug(
        "heartbeat-commit-not-clamped",
        "A heartbeat tells the leader's commit index, whether the follower has those entries or "
        "others in their place.",
        (
            Edit(
                _REPLICATION + "heartbeat",
                "commit = peer.match",
                "pass",
            ),
        ),
        (
            "test_scenarios_safety::test_a_heartbeat_does_not_commit_conflicting_entries",
            "server.test_leading::test_a_heartbeats_commit_index_is_capped_at_the_followers_match_index",
        ),
    ),
    Bug(
        "rejection-taken-for-acceptance",
        "A leader takes the index of a rejection for acknowledged.",
        (Edit(_REPLICATION + "on_append_response", "if message.rejected:", "if False:"),),
        (
            "test_paper::test_5_3_figure_7_a_leader_makes_every_followers_log_match_its_own",
            "test_scenarios_peers::test_a_slow_follower_catches_up_after_a_compaction",
        ),
    ),
    Bug(
        "old-acknowledgement-counts",
        "An acknowledgement of an earlier term counts, though its entries were replaced since.",
        (
            Edit(
                _SERVER + "admit",
                "    if term < core.term:",
                "    if kind is AppendEntriesResponse and term < core.term:\n"
                "        return True\n"
                "    if term < core.term:",
            ),
        ),
        ("test_scenarios_safety::test_an_acknowledgement_of_an_earlier_term_does_not_count",),
    ),
    Bug(
        "rejection-goes-below-match",
        "A late rejection has the leader send again from before what was acknowledged.",
        (
            Edit(
                _PROGRESS + "rejected",
                "        if index <= self.match:\n            return False\n"
                "        self.losses += 1\n        self.window.lost()\n        self.probe()",
                "        self.probe()\n        self.next = max(1, min(index, hint + 1))",
            ),
            Edit(
                _PROGRESS + "rejected",
                "self.next = max(min(index, hint + 1), self.match + 1)",
                "self.next = max(1, min(index, hint + 1))",
            ),
        ),
        (
            "server.test_progress::test_a_rejected_probe_looks_further_back_but_never_below_match",
            "server.test_progress::test_an_old_rejection_is_ignored_while_replicating",
        ),
    ),
    Bug(
        "probe-never-goes-on",
        "The answer to a heartbeat does not let the next probe go: one that was lost stops "
        "replication for good.",
        (Edit(_REPLICATION + "on_heartbeat_response", "peer.paused = False", "pass"),),
        (
            "test_scenarios_progress::test_a_probe_that_was_lost_is_sent_again",
            "server.test_replication::test_a_heartbeat_response_allows_the_next_probe",
            "test_scenarios_progress::test_an_isolated_leader_reports_its_uncommitted_proposals_as_lost",
        ),
    ),
    Bug(
        "window-never-checked",
        "What was lost of a full window is never found out (no message without entries).",
        (
            Edit(
                _REPLICATION + "on_heartbeat_response",
                "peer.probe_due = True",
                "pass",
            ),
        ),
        ("server.test_replication::test_an_empty_append_detects_lost_entries",),
    ),
    Bug(
        "window-without-limit",
        "The number of messages in flight has no limit.",
        (
            Edit(
                _REPLICATION + "_next_entries",
                "and len(peer.ends) < config.inflight_messages_max",
                "",
            ),
        ),
        (
            "server.test_replication::test_message_size_and_messages_in_flight_are_limited",
            "server.test_replication::test_a_response_frees_a_slot_in_the_inflight_window",
        ),
    ),
    Bug(
        "write-of-truncated-counts",
        "A write that was handed out before a truncation counts for entries that came after it "
        "(ABA): they are taken for durable when they are not.",
        (
            Edit(
                _DURABILITY + "_take_back",
                "(seq, min(last, index), size) for",
                "(seq, last, size) for",
            ),
        ),
        (
            "server.test_durability::test_a_write_of_entries_that_were_since_truncated_does_not_count",
        ),
    ),
    Bug(
        "truncated-stays-durable",
        "The same, and what was durable before a truncation still counts as such.",
        (
            Edit(
                _DURABILITY + "_take_back",
                "(seq, min(last, index), size) for",
                "(seq, last, size) for",
            ),
            Edit(_DURABILITY + "_take_back", "self.index = min(self.index, index)", "pass"),
        ),
        (
            "server.test_durability::test_a_write_of_entries_that_were_since_truncated_does_not_count",
        ),
    ),
    Bug(
        "truncated-is-acknowledged",
        "An acknowledgement that waits for the disk is sent though its entries were removed.",
        (
            Edit(
                _DURABILITY + "term_began",
                "if item[1].term >= term",
                "",
            ),
        ),
        ("server.test_durability::test_truncated_entries_are_not_acknowledged",),
    ),
    Bug(
        "applied-before-disk",
        "Entries are handed out before they, or the snapshot before them, are durable here: a "
        "crash leaves the application ahead of its log.",
        (
            Edit(
                _APPLYING + "apply",
                "upto = durability.index",
                "pass",
            ),
            Edit(
                _APPLYING + "apply",
                "(upto := min(core.commit, durability.index))",
                "(upto := core.commit)",
            ),
            Edit(_APPLYING + "apply", "or durability.snapshot_due is not None", ""),
        ),
        (
            "server.test_durability::test_committed_entries_are_delivered_only_when_locally_durable",
            "test_scenarios_safety::test_entries_wait_for_the_snapshot_before_them",
            "server.test_snapshot_receiving::test_a_second_snapshot_overtakes_the_first_on_its_way_to_disk",
        ),
    ),
    Bug(
        "old-snapshot-accepted",
        "A snapshot of less than what is committed is put in place: the log falls back.",
        (
            Edit(
                "raft.server.snapshot_receiving:SnapshotReceiving.on_chunk",
                "if message.index <= core.commit:",
                "if False:",
            ),
        ),
        (
            "server.test_snapshot_receiving::test_a_snapshot_of_locally_committed_entries_is_not_installed",
        ),
    ),
    Bug(
        "snapshot-replaces-good-log",
        "A snapshot of what the log already has replaces it: what was acknowledged behind it "
        "is gone.",
        (
            Edit(
                "raft.server.snapshot_receiving:SnapshotReceiving.on_chunk",
                "if core.log.term_at(message.index) == message.index_term:",
                "if False:",
            ),
        ),
        (
            "server.test_snapshot_receiving::test_a_snapshot_that_matches_the_log_only_advances_the_commit_index",
            "server.test_snapshot_receiving::test_an_obsolete_partial_snapshot_is_dropped",
        ),
    ),
    Bug(
        "follower-stuck-in-snapshot",
        "A follower that got what it lacked another way never leaves the snapshot state "
        "(etcd issue 10308).",
        (
            Edit(
                _REPLICATION + "_leave_state",
                "elif peer.match >= base or peer.match >= peer.sending.index:",
                "elif peer.match > peer.sending.index:",
            ),
        ),
        (
            "server.test_replication::test_an_installed_snapshot_is_followed_by_entries",
            "server.test_replication::test_entries_after_a_snapshot_in_flight_are_retained_up_to_a_limit",
        ),
    ),
    Bug(
        "regression-not-told",
        "A follower that lost acknowledged entries is not told from one that lags behind.",
        (
            Edit(
                _FOLLOWING + "on_heartbeat",
                "if message.match > last:",
                "if False:",
            ),
        ),
        (
            "server.test_following::test_a_log_regression_is_reported_once",
            "server.test_following::test_a_regressed_server_neither_votes_nor_campaigns_even_after_a_restart",
        ),
    ),
    Bug(
        "replaced-is-lost",
        "A former leader's entries are said to be lost when they are removed from its own log: "
        "another server may keep and commit them.",
        (
            Edit(
                _FOLLOWING + "_merge",
                "log.truncate(missing)",
                "from raft.outputs import LogIds, ProposalsLost\n"
                "        core.emit(ProposalsLost(LogIds(log.last_term, missing, log.last_index)))\n"
                "        log.truncate(missing)",
            ),
        ),
        (
            "server.test_open_proposals::test_an_entry_that_the_next_leader_removes_may_be_committed_by_a_later_leader",
        ),
    ),
)
