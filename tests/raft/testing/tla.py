"""Exports a run as a trace that can be checked against etcd's TLA+ specification of Raft.

This module translates a simulated run into the events of etcd-io/raft's state_trace.go. Each event
is one line of JSON, which is passed to a callback; the module writes no files.

    cluster = TlaTrace(lines.append).cluster(seed=1)

The model checker TLC checks the trace against the files tla/Traceetcdraft.tla,
tla/Traceetcdraft.cfg and tla/etcdraft.tla of etcd-io/raft. The file tla/README.md of etcd-io/raft
gives the TLC command, which needs the TLA+ CommunityModules. Checking a few hundred lines takes
seconds. The traces were tested with TLC 2.15 without CommunityModules. To run TLC without
CommunityModules, put the trace in a TLA+ module that defines `TraceLog`, define the few operators
that CommunityModules would provide, and remove the definitions that use `TLCGet`. In that setup, a
trace is accepted if TLC reaches and executes the trace's last line.

The specification lacks pre-vote, check-quorum, commit indexes in vote messages, and
joint configurations. `TlaTrace` disables pre-vote and check-quorum, and removes the commit indexes
from vote messages; a traced run must not use joint configurations. Reads, leadership transfers and
proposal forwarding are not traced. As in etcd, a received message is logged with the server's state
before the message is handled. Most other events are logged with the state after the event. The
trace identifies servers by number instead of by name. A candidate's vote for itself, and a leader's
acknowledgement of its own entries, are traced as messages from the server to itself. Such a message
is received when the vote or the entries are durable.

TLC can reject even a correct run if the run contains something that the specification excludes:

- duplicated messages, election priorities, demoted voters, or delayed outputs (`poll_delay`);
- a vote request that is rejected only because the voter already knows the leader of that term;
- a crash during a write, because the specification treats pending writes as durable;
- a restart with a lower commit index than before. The specification persists every commit index,
  but the Raft paper does not require the commit index to be persisted. To accept such a run, change
  the specification's `Restart` to allow every `commitIndex` up to the durable commit index.
  `Restart` must also restore the configuration as of the chosen index;
- a snapshot that is sent to a server. In the specification, a server whose commit index is above 0
  ignores the snapshot. A server whose commit index is 0 must send a response with the subtype
  "snapshot", but the operator `LoglineIsAppendEntriesResponse` matches no trace line with that
  subtype;
- the last heartbeat to a removed member, which notifies the member of its removal.

Source: etcd-io/raft state_trace.go and tla/Traceetcdraft.tla.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from typing import Any

from attrs import evolve

from raft.config import Config
from raft.membership.configuration import Configuration
from raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    RequestVote,
    RequestVoteResponse,
)
from raft.outputs import ConfigurationChanged, Persist, Role, RoleChanged, SendMessage
from raft.testing.cluster import Cluster

_ROLES = {
    Role.FOLLOWER: "StateFollower",
    Role.PRE_CANDIDATE: "StatePreCandidate",
    Role.CANDIDATE: "StateCandidate",
    Role.LEADER: "StateLeader",
}
#: The events that form a server's initial state in the specification.
_BOOTSTRAP = {"InitState", "BecomeFollower", "ApplyConfChange"}
#: Maps each message class to etcd's message type, and to the message's name in the trace's
#: `Send...` and `Receive...` events.
_MESSAGES: dict[type, tuple[str, str]] = {
    AppendEntries: ("MsgApp", "AppendEntriesRequest"),
    AppendEntriesResponse: ("MsgAppResp", "AppendEntriesResponse"),
    Heartbeat: ("MsgHeartbeat", "AppendEntriesRequest"),
    HeartbeatResponse: ("MsgHeartbeatResp", "AppendEntriesResponse"),
    InstallSnapshot: ("MsgSnap", "AppendEntriesRequest"),
    RequestVote: ("MsgVote", "RequestVoteRequest"),
    RequestVoteResponse: ("MsgVoteResp", "RequestVoteResponse"),
}


class _Shown:
    """The state of a server according to the trace written so far.

    This state can lag behind the server's `Raft` object, which handles an input completely before
    the first resulting output is polled and traced.

    Attributes:
        life: A number that identifies the server's current process; each restart changes the
            number.
        role: The server's role.
        term: The last term in which the server's current process was a candidate.
        last_index: The last log index, while the server is a candidate or the leader.
        commit: The commit index, while the server is the leader.
        configuration: The configuration in effect.
        vote: A pair `(term, seq)` for the server's last vote for itself. `seq` identifies the
            `Persist` that stores the vote, and becomes 0 once the trace shows the vote as durable.
        writes: The unsynced `Persist`s that the server wrote as the leader. Each key is a `seq`,
            and each value is the index of the last entry in that `Persist`.
    """

    __slots__ = ("commit", "configuration", "last_index", "life", "role", "term", "vote", "writes")

    def __init__(self, life: int, configuration: Configuration) -> None:
        self.life = life
        self.role = Role.FOLLOWER
        self.term = self.last_index = self.commit = 0
        self.vote = 0, 0
        self.configuration = configuration
        self.writes: dict[int, int] = {}


class TlaTrace:
    """Traces a simulated cluster: one line of JSON for each action of etcd's TLA+ specification.

    Args:
        write: Called with each line, without the line terminator.
    """

    def __init__(self, write: Callable[[str], object]) -> None:
        self._write = write
        self._cluster: Cluster | None = None
        self._numbers: dict[str, str] = {}
        self._shown: dict[str, _Shown] = {}
        self._begun: set[str] = set()  # Servers with events after their initial state.
        self._lines = 0
        # The server whose `Ready` event is not yet logged, and its `Raft`, which is stored because
        # the server may have crashed since.
        self._unready: tuple[str, Any] | None = None

    def cluster(self, *, seed: int, config: Config | None = None, **options: Any) -> Cluster:
        """Return a new `Cluster` with no servers, whose events are written to this trace.

        The cluster uses a copy of `config` in which pre-vote and check-quorum are disabled.
        `options` are passed to `Cluster`.
        """
        plain = evolve(config or Config(), pre_vote=False, check_quorum=False)
        self._cluster = Cluster(
            seed=seed, config=plain, on_input=self._entered, on_output=self._left, **options
        )
        return self._cluster

    # --- the cluster's hooks

    def _entered(self, name: str, method: str, args: tuple[Any, ...]) -> None:
        """Trace a received message or a finished disk write, before the server handles it."""
        self._ready()
        self._born(name)
        self._catch_up(name)
        if method == "receive" and _is_shown(args[0]):
            self._show(f"Receive{_MESSAGES[type(args[0])][1]}", name, args[0])
        elif method == "persisted":
            self._persisted(name, args[0])

    def _left(self, name: str, output: Any) -> None:
        """Add a server's output to the trace, if the TLA+ specification has a matching event."""
        if self._unready is not None and self._unready[0] != name:
            self._ready()
        self._born(name)
        self._unready = name, self._machine(name)
        self._catch_up(name)
        match output:
            case RoleChanged(role=role, term=term):
                self._role_changed(name, role, term)
            case Persist():
                self._written(name, output)
            case ConfigurationChanged(configuration=configuration):
                prop = {"cc": {"newconf": self._members(configuration.voters)}}
                self._show("ApplyConfChange", name, prop=prop)
                self._shown[name].configuration = configuration
            case SendMessage(message=message) if _is_shown(message):
                if isinstance(message, RequestVote | RequestVoteResponse):
                    # Remove the commit index from the real message too, because the specification
                    # has no step that learns a commit index from a vote.
                    message.commit = message.commit_term = 0
                self._show(f"Send{_MESSAGES[type(message)][1]}", name, message)
            case _:
                pass

    # --- events

    def _ready(self) -> None:
        """Add a `Ready` event to the trace, for the server that produced the last output.

        In etcd's Raft, `Ready` is the step in which a server persists its state and sends its
        messages.

        `Ready` is omitted while a server is being set up, because the TLA+ specification's initial
        state already includes that setup.
        """
        unready, self._unready = self._unready, None
        if unready is not None and unready[0] in self._begun:
            self._show("Ready", unready[0], machine=unready[1])

    def _born(self, name: str) -> None:
        """Write the TLA+ event `InitState` for a server, once after each start of that server."""
        assert self._cluster is not None, "this TlaTrace has not created a cluster"
        life = self._cluster.machines[name].life
        if name not in self._shown or self._shown[name].life != life:
            if name in self._shown:
                # Messages that the server sent before its restart are still in flight.
                self._ready()
            self._shown[name] = _Shown(life, self._machine(name).configuration)
            self._show("InitState", name)
            if name not in self._begun:
                self._show("BecomeFollower", name)

    def _joined(self, name: str) -> None:
        """Write a new member's initial state to the trace, unless the member is already traced.

        The state is written even if the member has not yet received any input.
        """
        assert self._cluster is not None, "this TlaTrace has not created a cluster"
        if name not in self._shown and name in self._cluster.machines:
            self._born(name)

    def _role_changed(self, name: str, role: Role, term: int) -> None:
        """Trace a server's transition to follower, candidate or leader."""
        shown = self._shown[name]
        shown.role = role
        if role is Role.CANDIDATE:
            self._campaigned(name, term)
        elif role is Role.LEADER:
            shown.commit = self._machine(name).commit_index
            self._show("BecomeLeader", name)
            self._catch_up(name)
        else:
            self._show("BecomeFollower", name)

    def _campaigned(self, name: str, term: int) -> None:
        """Add trace events for a server that became a candidate in `term` and voted for itself."""
        shown, machine = self._shown[name], self._machine(name)
        shown.term, shown.last_index = term, machine.last_index
        shown.writes.clear()
        self._show("BecomeCandidate", name)
        self._show("SendRequestVoteResponse", name, _own_vote(machine))

    def _catch_up(self, name: str) -> None:
        """Add the state changes of the server `name` that are missing from the TLA+ trace.

        For a candidate, add its new term. For a leader, add its new entries and commit index. Add
        nothing if the trace shows the server as the leader but the server is already in a later
        term, because the server has then discarded its leader state.
        """
        shown, machine = self._shown[name], self._machine(name)
        if shown.role is Role.CANDIDATE and machine.role is Role.CANDIDATE:
            if machine.term > shown.term:
                self._campaigned(name, machine.term)
        elif shown.role is Role.LEADER and machine.term == shown.term:
            if machine.commit_index > shown.commit:
                shown.commit = machine.commit_index
                self._show("Commit", name)
            if machine.last_index > shown.last_index:
                self._appended(name)

    def _appended(self, name: str) -> None:
        """Trace the entries that a leader has appended since its last traced entry."""
        shown, machine = self._shown[name], self._machine(name)
        for entry in machine.entries(shown.last_index + 1, machine.last_index):
            if entry.configuration is None:
                self._show("Replicate", name)
            else:
                for member in entry.configuration.members:
                    self._joined(member)
                changes = self._changes(shown.configuration, entry.configuration)
                self._show("ChangeConf", name, prop={"cc": {"changes": changes}})
            shown.last_index = entry.index
        self._show("SendAppendEntriesResponse", name, _own_acknowledgement(machine, entry.index))

    def _written(self, name: str, persist: Persist) -> None:
        """Record a disk write (`Persist`) that a server has requested but that is not durable yet.

        Only two kinds of writes are recorded: a candidate's vote for itself, and a leader's new
        entries.
        """
        shown, machine, state = self._shown[name], self._machine(name), persist.hard_state
        if machine.role is Role.CANDIDATE and state.term > shown.vote[0]:
            shown.vote = state.term, persist.seq
        elif machine.role is Role.LEADER and persist.entries.payloads:
            shown.writes[persist.seq] = persist.entries.last_index

    def _persisted(self, name: str, seq: int) -> None:
        """Add a trace event when a candidate's own vote or a leader's own entries become durable.

        The trace shows the event as a `RequestVoteResponse` or `AppendEntriesResponse` that the
        server receives from itself.
        """
        shown, machine = self._shown[name], self._machine(name)
        durable = [shown.writes.pop(number) for number in list(shown.writes) if number <= seq]
        if shown.role is Role.LEADER and durable:
            message = _own_acknowledgement(machine, durable[-1])
            self._show("ReceiveAppendEntriesResponse", name, message)
        term, vote = shown.vote
        if 0 < vote <= seq and term == machine.term and shown.role is Role.CANDIDATE:
            shown.vote = term, 0
            self._show("ReceiveRequestVoteResponse", name, _own_vote(machine))

    # --- lines

    def _machine(self, name: str) -> Any:
        assert self._cluster is not None, "this TlaTrace has not created a cluster"
        return self._cluster.machine(name)

    def _number(self, name: str | None) -> str:
        """Return the number that identifies a server in the trace, as a string; "0" for None."""
        if name is None:
            return "0"
        return self._numbers.setdefault(name, str(len(self._numbers) + 1))

    def _members(self, names: Iterable[str]) -> list[str]:
        return [self._number(name) for name in names]

    def _changes(self, old: Configuration, new: Configuration) -> list[dict[str, str]]:
        """Return the changes from one configuration to another, in etcd's format."""
        actions = {
            "AddNewServer": set(new.voters) - set(old.voters),
            "AddLearner": set(new.learners) - set(old.learners),
            "RemoveServer": set(old.members) - set(new.members),
        }
        return [
            {"nid": self._number(name), "action": action}
            for action, names in actions.items()
            for name in sorted(names)
        ]

    def _show(
        self,
        event: str,
        name: str,
        message: Any = None,
        *,
        prop: dict[str, Any] | None = None,
        machine: Any = None,
    ) -> None:
        known, machine = self._shown[name], machine or self._machine(name)
        conf = known.configuration
        leads = known.role is Role.LEADER and machine.term == known.term
        shown: dict[str, Any] = {
            "name": event,
            "nid": self._number(name),
            "state": {
                "term": machine.term,
                "vote": self._number(machine.voted_for),
                "commit": machine.commit_index,
            },
            "role": _ROLES[known.role],
            "log": known.last_index if leads else machine.last_index,
            "conf": [self._members(conf.voters), self._members(conf.voters_outgoing)],
        }
        if message is not None:
            shown["msg"] = self._message(message)
        if prop is not None:
            shown["prop"] = prop
        if event not in _BOOTSTRAP:
            self._begun.add(name)
        self._lines += 1
        # etcd's validate.sh sorts lines by the text after their second colon.
        line = {"tag": "trace", "line": f"{self._lines:09}", "event": shown}
        self._write(json.dumps(line, separators=(",", ":")))

    def _message(self, message: Any) -> dict[str, Any]:
        """Return a Raft message as a dict, in the JSON format of etcd-io/raft's traces."""
        index = log_term = entries = commit = hint = 0
        reject = False
        match message:
            case AppendEntries():
                index, log_term = message.prev_index, message.prev_term
                entries, commit = len(message.entries), message.commit
            case AppendEntriesResponse():
                index, reject, hint = message.index, message.rejected, message.hint_index
                log_term = message.hint_term
            case Heartbeat():
                commit = message.commit
            case InstallSnapshot():
                entries = message.index
            case RequestVote():
                index, log_term = message.last_index, message.last_term
            case RequestVoteResponse():
                reject = not message.granted
            case _:
                pass
        return {
            "type": _MESSAGES[type(message)][0],
            "term": message.term,
            "from": self._number(message.source),
            "to": self._number(message.to),
            "entries": entries,
            "logTerm": log_term,
            "index": index,
            "commit": commit,
            "vote": "0",
            "reject": reject,
            "rejectHint": hint,
        }


def _is_shown(message: Any) -> bool:
    """Return whether a message appears in the TLA+ trace.

    Of a snapshot's `InstallSnapshot` messages, only the message with the last chunk appears.
    """
    if isinstance(message, InstallSnapshot):
        return message.offset + len(message.chunk) >= message.size
    return type(message) in _MESSAGES


def _own_vote(machine: Any) -> RequestVoteResponse:
    return RequestVoteResponse(machine.id, machine.id, machine.term, True)


def _own_acknowledgement(machine: Any, index: int) -> AppendEntriesResponse:
    return AppendEntriesResponse(machine.id, machine.id, machine.term, False, index)
