"""Bugs in elections, terms, and their persistence."""

from __future__ import annotations

from tests.raft.planted.planting import Bug, Edit

_ELECTIONS = "raft.server.elections:Elections."
_SERVER = "raft.server.server:Server."
_DURABILITY = "raft.server.durability:Durability."

BUGS = (
    Bug(
        "vote-in-a-known-term-not-written",
        "A vote is written only if its term is new: after a crash another gets one in that term.",
        (Edit(_ELECTIONS + "on_request", "self._durability.changed()", "pass"),),
        (
            "server.test_durability::test_a_vote_in_the_current_term_is_durable_before_the_response_is_sent",
        ),
    ),
    Bug(
        "early-vote",
        "A voter does not reset its election timeout, and campaigns against its own candidate.",
        (
            Edit(
                _ELECTIONS + "on_request",
                "self.rearm()\n    elif self.is_waiting:",
                "pass\n    elif self.is_waiting:",
            ),
        ),
        ("test_paper::test_5_2_granting_a_vote_resets_the_election_timeout",),
    ),
    Bug(
        "no-log-check",
        "A vote goes to a candidate whatever its log (paper 5.4.1): committed entries get lost.",
        (
            Edit(
                _ELECTIONS + "_refusal",
                "if (message.last_term, message.last_index) < (",
                "if False and (message.last_term, message.last_index) < (",
            ),
        ),
        (
            "test_scenarios_safety::test_a_server_that_lacks_a_committed_entry_is_not_elected",
            "test_paper::test_5_4_1_only_a_candidate_with_an_up_to_date_log_gets_a_vote",
            "test_scenarios_safety::test_old_and_new_configurations_never_decide_independently",
        ),
    ),
    Bug(
        "log-check-by-index",
        "The longer log is taken for the more up to date one, whatever its last term.",
        (
            Edit(
                _ELECTIONS + "_refusal",
                "if (message.last_term, message.last_index) < "
                "(core.log.last_term, core.log.last_index):",
                "if message.last_index < core.log.last_index:",
            ),
        ),
        (
            "test_scenarios_safety::test_the_log_of_the_latest_term_wins_over_the_longer_one",
            "test_paper::test_5_4_1_only_a_candidate_with_an_up_to_date_log_gets_a_vote",
        ),
    ),
    Bug(
        "two-votes",
        "A server votes for whoever asks, more than once in a term: two leaders of one term.",
        (
            Edit(
                _ELECTIONS + "_refusal",
                "if core.voted_for != message.source and not free and not ahead:",
                "if False:",
            ),
            Edit(
                _ELECTIONS + "on_request",
                "if core.voted_for is None:",
                "if core.voted_for != message.source:",
            ),
        ),
        (
            "test_scenarios_safety::test_two_candidates_of_one_term_do_not_both_win",
            "test_paper::test_5_2_a_server_votes_for_one_candidate_in_a_term",
            "test_scenarios_peers::test_votes_that_come_late_elect_no_second_leader",
        ),
    ),
    Bug(
        "vote-not-stored",
        "The vote is not written with the term: after a crash there is another one to give.",
        (
            Edit(
                _DURABILITY + "_render",
                "HardState(core.term, core.voted_for,",
                "HardState(core.term, None,",
            ),
        ),
        (
            "test_scenarios_safety::test_a_crash_does_not_give_a_second_vote",
            "test_paper::test_figure_2_term_and_vote_are_durable_before_a_vote_is_given",
        ),
    ),
    Bug(
        "term-not-stored",
        "Neither term nor vote are written before there are entries of the term.",
        (
            Edit(
                _DURABILITY + "_render",
                "HardState(core.term, core.voted_for,",
                "HardState(core.log.last_term, None,",
            ),
        ),
        (
            "test_scenarios_safety::test_a_crash_does_not_give_a_second_vote",
            "test_paper::test_figure_2_term_and_vote_are_durable_before_a_vote_is_given",
        ),
    ),
    Bug(
        "vote-forgotten",
        "A candidate that steps down within its term forgets that it voted for itself.",
        (
            Edit(
                _ELECTIONS + "become_follower",
                "    self._change_role(FOLLOWER, cause)",
                "    core.voted_for = None\n    self._change_role(FOLLOWER, cause)",
            ),
        ),
        ("server.test_elections::test_a_lost_election_leaves_the_vote_as_it_is",),
    ),
    Bug(
        "vote-before-disk",
        "A vote leaves before it is durable.",
        (
            Edit(
                _DURABILITY + "send_when_durable",
                "if seq <= self._confirmed:",
                "if seq <= self._confirmed or ("
                "type(message).__name__ == 'RequestVoteResponse' and message.to != core.id):",
            ),
        ),
        ("test_paper::test_figure_2_term_and_vote_are_durable_before_a_vote_is_given",),
    ),
    Bug(
        "own-vote-before-disk",
        "A candidate counts its own vote before it is durable: a server alone leads a term twice.",
        (
            Edit(
                _DURABILITY + "send_when_durable",
                "if seq <= self._confirmed:",
                "if message.to == core.id:\n"
                "        self._deliver(message)\n"
                "    elif seq <= self._confirmed:",
            ),
        ),
        ("server.test_durability::test_a_candidates_own_vote_counts_only_when_durable",),
    ),
    Bug(
        "request-before-disk",
        "A candidate asks before the log that it boasts of is durable (as etcd's asynchronous "
        "storage writes let it): elected by old grants after a crash, without those entries.",
        (
            Edit(
                _DURABILITY + "send_when_durable",
                "if seq <= self._confirmed:",
                "if seq <= self._confirmed or type(message).__name__ == 'RequestVote':",
            ),
        ),
        (
            "test_scenarios_safety::test_a_vote_granted_before_a_crash_cannot_elect_a_candidate_that_lost_entries",
            "server.test_durability::test_a_vote_request_is_sent_only_when_term_vote_and_log_are_durable",
        ),
    ),
    Bug(
        "everything-before-disk",
        "All messages leave before what they claim is durable.",
        (
            Edit(
                _DURABILITY + "send_when_durable",
                "if seq <= self._confirmed:",
                "if message.to == core.id:\n        self._deliver(message)\n    elif True:",
            ),
        ),
        (
            "test_scenarios_safety::test_a_vote_granted_before_a_crash_cannot_elect_a_candidate_that_lost_entries",
            "server.test_durability::test_a_pre_vote_response_waits_until_the_term_is_durable",
        ),
    ),
    Bug(
        "old-votes-count",
        "A vote of an earlier term counts in the current term.",
        (
            Edit(
                _SERVER + "admit",
                "    if term < core.term:",
                "    if kind is RequestVoteResponse and term < core.term:\n"
                "        return True\n"
                "    if term < core.term:",
            ),
        ),
        ("server.test_elections::test_a_vote_of_an_earlier_election_does_not_count",),
    ),
    Bug(
        "votes-without-names",
        "Votes are counted, not voters: one that is heard twice is a majority.",
        (
            Edit(
                _ELECTIONS + "_wins_by",
                "    self._votes.setdefault(message.source, (message.granted, message.refusal))",
                "    voters = self._core.configuration.all_voters\n"
                "    missing = [voter for voter in voters if voter not in self._votes]\n"
                "    again = message.source in self._votes and missing\n"
                "    vote = message.granted, message.refusal\n"
                "    self._votes[missing[0] if again else message.source] = vote",
            ),
        ),
        ("server.test_elections::test_only_the_first_response_of_each_voter_counts",),
    ),
    Bug(
        "joint-vote-by-one-half",
        "In a joint configuration the new voters alone elect.",
        (
            Edit(
                _ELECTIONS + "_wins_by",
                "configuration.voters, configuration.voters_outgoing",
                "configuration.voters, ()",
            ),
        ),
        ("test_scenarios_safety::test_a_joint_configuration_elects_by_both_majorities",),
    ),
    Bug(
        "learner-refuses-vote",
        "A server that considers itself a learner refuses to vote, though it may be promoted "
        "(etcd issue 10998): nobody can be elected.",
        (
            Edit(
                _ELECTIONS + "_refusal",
                "if core.regressed:",
                "if core.id not in core.configuration.all_voters:\n"
                "        return Refusal.NOT_A_MEMBER\n"
                "    if core.regressed:",
            ),
        ),
        ("server.test_elections::test_a_learner_votes_but_does_not_campaign",),
    ),
    Bug(
        "learner-campaigns",
        "A learner campaigns: it raises the term indefinitely and can never win.",
        (
            Edit(
                _ELECTIONS + "is_promotable",
                "core.is_electable",
                "core.id in core.configuration.members",
            ),
        ),
        (
            "server.test_elections::test_a_learner_votes_but_does_not_campaign",
            "server.test_elections::test_a_witness_votes_but_does_not_campaign",
        ),
    ),
    Bug(
        "pre-vote-in-own-term",
        "The grant of a pre-vote carries the voter's term: it looks stale, so no server wins.",
        (
            Edit(
                _ELECTIONS + "answer",
                "term = message.term if granted else core.term",
                "term = core.term",
            ),
        ),
        (
            "server.test_elections::test_a_pre_vote_for_a_later_term_is_granted_regardless_of_the_current_vote",
            "server.test_stickiness::test_a_pre_vote_request_from_the_current_leader_is_granted",
            "test_scenarios_progress::test_a_pre_vote_that_ends_in_a_tie_is_repeated",
        ),
    ),
    Bug(
        "pre-vote-raises-terms",
        "The request for a pre-vote is taken for a sight of a later term.",
        (
            Edit(
                _SERVER + "admit",
                "if isinstance(message, RequestPreVote):",
                "if False:",
            ),
        ),
        ("server.test_elections::test_granting_a_pre_vote_changes_neither_term_nor_vote",),
    ),
    Bug(
        "earlier-pre-candidate-unanswered",
        "A pre-candidate of an earlier term gets no answer, and never learns of the later one: "
        "with the longer log on its side, nobody is ever elected.",
        (
            Edit(
                _SERVER + "_answer_from_the_past",
                "isinstance(message, (RequestVote, RequestPreVote))",
                "isinstance(message, RequestVote)",
            ),
        ),
        (
            "test_scenarios_progress::test_a_server_with_an_earlier_term_and_a_longer_log_is_eventually_elected",
            "server.test_elections::test_a_pre_candidate_of_an_earlier_term_learns_the_current_term",
        ),
    ),
    Bug(
        "earlier-leader-unanswered",
        "A leader of an earlier term gets no reply (etcd issue 8501): a server cut off in a later "
        "term, and may not depose it, is excluded permanently.",
        (
            Edit(
                _SERVER + "_answer_from_the_past",
                "elif type(message) in _FROM_LEADERS:",
                "elif False:",
            ),
        ),
        (
            "test_scenarios_progress::test_a_server_that_was_cut_off_in_a_later_term_comes_back",
            "test_paper::test_5_1_a_request_of_an_earlier_term_is_refused",
            "test_scenarios_progress::test_a_learner_with_a_later_term_disrupts_the_cluster_only_briefly",
        ),
    ),
    Bug(
        "pre-candidate-keeps-leader",
        "A pre-candidate still names the leader that it misses.",
        (Edit(_ELECTIONS + "_become_pre_candidate", "core.follow(None)", "pass"),),
        ("test_scenarios_safety::test_an_isolated_follower_reports_no_leader",),
    ),
    Bug(
        "voters-without-stickiness",
        "A server that hears a leader votes for another: one that was cut off deposes it.",
        (
            Edit(
                _ELECTIONS + "sticky_refusal",
                "if not self._hears_leader(core.now):",
                "if True:",
            ),
        ),
        (
            "server.test_stickiness::test_a_server_with_a_live_leader_rejects_other_candidates_with_a_reason",
            "server.test_stickiness::test_a_leader_with_quorum_contact_ignores_vote_requests",
            "test_scenarios_progress::test_pre_vote_keeps_a_partitioned_server_from_disrupting_the_cluster",
        ),
    ),
    Bug(
        "too-sticky-voters",
        "Voters stick to the leader even when it hands over: no transfer ever succeeds.",
        (
            Edit(
                _ELECTIONS + "sticky_refusal",
                "if transfer or not core.config.check_quorum",
                "if not core.config.check_quorum",
            ),
        ),
        (
            "server.test_stickiness::test_a_transferee_gets_a_vote_immediately",
            "server.test_transfer::test_a_follower_forwards_a_leadership_transfer_request",
            "test_scenarios_peers::test_a_promoted_learner_can_lead",
            "test_scenarios_peers::test_leadership_is_transferred_to_a_follower_that_needs_a_snapshot_first",
        ),
    ),
    Bug(
        "campaign-with-unapplied-change",
        "A server campaigns by a configuration that it knows to be replaced (etcd issue 12133): "
        "two majorities without a common server elect.",
        (
            Edit(
                _ELECTIONS + "_has_unapplied_configuration",
                "return core.log",
                "return False and core.log",
            ),
        ),
        ("server.test_elections::test_a_server_does_not_campaign_with_a_superseded_configuration",),
    ),
    Bug(
        "campaign-with-pending-snapshot",
        "A server campaigns while the snapshot that replaces its log is not yet durable.",
        (
            Edit(
                _ELECTIONS + "is_promotable",
                "and self._durability.snapshot_due is None",
                "",
            ),
        ),
        (
            "server.test_snapshot_receiving::test_a_server_does_not_campaign_before_its_snapshot_is_installed",
        ),
    ),
    Bug(
        "stale-timeout-now",
        "A former leader's TimeoutNow starts an election (hashicorp/raft).",
        (
            Edit(
                _SERVER + "admit",
                "    if term < core.term:",
                "    if kind is TimeoutNow and term < core.term:\n"
                "        return True\n"
                "    if term < core.term:",
            ),
            Edit(
                _SERVER + "_on_timeout_now",
                "self.core.leader not in (None, message.source)",
                "False",
            ),
        ),
        ("server.test_transfer::test_timeout_now_from_an_earlier_term_is_ignored",),
    ),
    Bug(
        "deaf-candidate",
        "A candidate does not follow the leader of its own term.",
        (
            Edit(
                _ELECTIONS + "heard",
                "self.become_follower(core.term, leader, Cause.LEADER_HEARD)",
                "pass",
            ),
        ),
        ("test_paper::test_5_2_a_candidate_that_discovers_a_leader_becomes_a_follower",),
    ),
    Bug(
        "regressed-server-votes",
        "A server that lost acknowledged entries votes: for one that lacks them, too.",
        (Edit(_ELECTIONS + "_refusal", "if core.regressed:", "if False:"),),
        (
            "server.test_following::test_a_regressed_server_neither_votes_nor_campaigns_even_after_a_restart",
        ),
    ),
    Bug(
        "vote-soon-after-restart",
        "A restarted server forgets that a leader may rely on its election timeout for a lease.",
        (
            Edit(
                _ELECTIONS + "sticky_refusal",
                "if core.now < self._no_votes_until:",
                "if False:",
            ),
        ),
        ("server.test_stickiness::test_a_restarted_server_initially_grants_no_votes",),
    ),
)
