"""Bugs in the interaction of a cluster's servers over time."""

from __future__ import annotations

from tests.raft.planted.planting import Bug, Edit

_CONFIGURATION = "raft.membership.configuration:Configuration."
_ELECTIONS = "raft.server.elections:Elections."
_LEADER = "raft.server.leading:Leader."
_REPLICATION = "raft.server.replication:Replication."
_SERVER = "raft.server.server:Server."

BUGS = (
    Bug(
        "two-elect",
        "Two voters elect, however many there are.",
        (
            Edit(
                "raft.membership.quorum:_majority_vote",
                "majority(len(answers))",
                "len(answers) // 2",
            ),
        ),
        ("test_scenarios_peers::test_an_election_takes_a_majority",),
    ),
    Bug(
        "half-commits",
        "What half of the voters have is committed.",
        (
            Edit(
                "raft.membership.quorum:quorum_reached",
                "(len(values) - 1) // 2",
                "len(values) // 2",
            ),
        ),
        ("test_scenarios_peers::test_half_of_a_cluster_cannot_remove_a_member",),
    ),
    Bug(
        "earlier-terms-are-heard",
        "A message from an earlier term is handled as if it had the current term.",
        (
            Edit(
                _SERVER + "admit",
                "        self._answer_from_the_past(message)\n        return False",
                "        return True",
            ),
        ),
        (
            "test_scenarios_peers::test_messages_from_a_former_leader_are_ignored",
            "test_paper::test_5_1_a_request_of_an_earlier_term_is_refused",
        ),
    ),
    Bug(
        "one-vote-in-a-life",
        "A vote binds for later terms, too.",
        (Edit(_ELECTIONS + "become_follower", "core.voted_for = None", "pass"),),
        ("test_scenarios_progress::test_each_server_in_turn_can_lead",),
    ),
    Bug(
        "probed-for-ever",
        "A follower that was out of reach is never again sent more than it was probed with.",
        (
            Edit(
                _REPLICATION + "_leave_state",
                "        if index == peer.match:\n            peer.replicate()",
                "        pass",
            ),
        ),
        ("test_scenarios_peers::test_replication_resumes_after_a_follower_was_unreachable",),
    ),
    Bug(
        "backlog-without-limit",
        "A leader takes whatever is proposed, though nothing is committed.",
        (Edit(_LEADER + "propose", "self._check_room(", "(lambda *_: None)("),),
        ("test_scenarios_peers::test_a_leader_without_a_quorum_does_not_grow_without_bound",),
    ),
    Bug(
        "backlog-of-a-former-term",
        "What a leader proposed in a former term still counts as uncommitted in the next.",
        (
            Edit(
                _LEADER + "__init__",
                "self._backlog_size = 0",
                "self._backlog_size = core.stats.proposed",
            ),
        ),
        (
            "test_scenarios_peers::test_uncommitted_entries_of_an_earlier_term_do_not_count_toward_the_backlog",
        ),
    ),
    Bug(
        "applied-forgotten",
        "A server that starts hands out again what the application's own disk has.",
        (
            Edit(
                "raft.server.restoring:restore",
                "min(max(stored.applied, covered), last)",
                "min(covered, last)",
            ),
        ),
        ("test_scenarios_peers::test_delivery_after_a_restart_resumes_after_the_applied_index",),
    ),
    Bug(
        "leader-not-named",
        "A follower does not report which server is the leader.",
        (Edit("raft.raft:Raft.propose", "raise NotLeader(core.leader)", "raise NotLeader"),),
        ("test_scenarios_progress::test_a_follower_drops_a_proposal_and_names_the_leader",),
    ),
    Bug(
        "leaves-without-a-word",
        "A leader that is removed steps down without telling that this is committed.",
        (
            Edit(_LEADER + "_leave", "core.send(self.replication.heartbeat(peer, 0))", "pass"),
            Edit(_LEADER + "_leave", "self._ask_to_take_over(self._heirs())", "pass"),
        ),
        (
            "test_scenarios_progress::test_a_two_server_cluster_continues_after_its_leader_is_removed",
        ),
    ),
    Bug(
        "removed-without-a-word",
        "An up-to-date server never learns of its removal, and campaigns indefinitely.",
        (Edit(_REPLICATION + "update_members", "self._say_goodbye(peer, peer.match)", "pass"),),
        ("test_scenarios_progress::test_an_up_to_date_server_learns_of_its_removal_immediately",),
    ),
    Bug(
        "leaves-at-every-change",
        "A leader steps down whenever a configuration comes into force.",
        (
            Edit(
                _LEADER + "on_configuration",
                "if not core.configuration.is_electable(core.id):",
                "if len(core.configuration.voters) > 1:",
            ),
        ),
        ("test_scenarios_progress::test_the_removal_of_a_follower_causes_no_election",),
    ),
    Bug(
        "several-voters-at-once",
        "Several voters change in one step: majorities before and after need not meet.",
        (
            Edit(_CONFIGURATION + "apply", "if change.enters_joint:", "if False:"),
            Edit(_CONFIGURATION + "simple", "> 1", "> 9"),
        ),
        (
            "test_scenarios_safety::test_a_change_with_several_voters_never_skips_the_joint_configuration",
        ),
    ),
    Bug(
        "added-twice-is-removed",
        "Adding an existing member again removes it.",
        (
            Edit(
                _CONFIGURATION + "simple",
                "draft.make(changes)",
                "draft.make(changes)\n"
                "    draft.voters -= {c.id for c in changes if c.id in self.voters}",
            ),
        ),
        ("test_scenarios_peers::test_adding_a_member_twice_is_harmless",),
    ),
)
