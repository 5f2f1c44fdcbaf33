"""Runs `serfevents` on a membership layer. To use your own layer, replace the calls to `layer`.

    python serf_wiring.py

The layer here is `memberlist`, on a transport that addresses members by name. For that pair,
`shoal.SerfAgent` is ready-made, and adds coordinates and Serf's snapshot file.
"""

import os
from argparse import ArgumentParser, RawTextHelpFormatter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from random import Random

import memberlist as ml
import serfevents as se


class Member:
    """Pass network messages to `layer` and commands to `serf`, and then call `pump`.

    `disk` stands for durable storage. A member that restarts with it has its latest keys, and
    rejoins its cluster. `key` encrypts the gossip until the cluster replaces it.
    """

    def __init__(
        self, name: str, rng: Random, now: float, disk: dict[str, bytes], key: bytes | None = None
    ) -> None:
        self.disk = disk
        reader = se.SnapshotReader()
        reader.receive(saved := disk.get("snapshot", b""))
        restored = reader.restored()
        disk["snapshot"] = saved[: restored.end]  # A crash may have left half a line.
        self.snapshot = se.Snapshot(restored)
        keys = [bytes.fromhex(each) for each in disk.get("keys", b"").decode().split()]
        self.keyring = keyring = ml.Keyring(keys, primary=None if keys else key)
        self.serf = serf = se.SerfEvents(
            name,
            None,
            se.Config(snapshot=True),
            rng=rng,
            now=now,
            keys=(lambda: keyring.keys) if keyring else None,
            recovered=restored.recovered,
        )
        config = ml.Config.lan(app_versions=(2, 5, 5))  # Serf's, as in `SerfAgent.CONFIG`
        self.layer = ml.Memberlist(
            name,
            None,
            config,
            rng=rng,
            now=now,
            meta=serf.meta,
            user_state=serf.state,
            keyring=keyring,
        )
        self.broadcasts: dict[int, int] = {}  # Serf's number by the layer's number
        self.rejoins: dict[int, se.Rejoin] = {}  # the members to try if the layer's join fails

    def join(self, seeds: Sequence[str], now: float) -> None:
        """Join a cluster without receiving its earlier events."""
        self.layer.join(seeds, now)
        self.serf.join_begun(now, ignore_old=True)

    def come_back(self, seeds: Sequence[str], now: float) -> None:
        """Join again after `serf.leave`, without a restart."""
        self.serf.rejoin(now)
        self.layer.rejoin(now)
        self.snapshot.resume()
        self.join(seeds, now)

    def next_timeout(self) -> float | None:
        """Return the time at which to call `pump` again."""
        times = self.layer.next_timeout(), self.serf.next_timeout()
        return min((time for time in times if time is not None), default=None)

    def pump(self, now: float) -> Iterator[ml.Output | se.Event]:
        """Yield the messages to send, Serf's events, and the layer's joins and rejections."""
        self.layer.handle_timeout(now)
        self.serf.handle_timeout(now)
        while True:
            output = self.layer.poll() or self.serf.poll()
            if isinstance(output, ml.SendMessage | se.Event):
                yield output
            elif isinstance(output, se.Effect):
                # The layer refuses a large payload, and in a leave it stops before Serf does.
                with suppress(ml.MemberlistError):
                    self.carry_out(output, now)
            elif output is not None:
                self.report(output, now)
                if isinstance(output, ml.JoinFinished | ml.PacketRejected | ml.StreamRejected):
                    yield output
            elif obsolete := self.serf.obsolete_broadcasts:
                for number, serfs in self.broadcasts.items():
                    if serfs in obsolete:
                        self.layer.cancel_broadcast(number, now)
            else:
                return

    def report(self, event: ml.Output, now: float) -> None:  # noqa: C901
        """Tell Serf what the layer has observed."""
        match event:
            case ml.MessageReceived(source, payload):
                self.serf.receive(payload, source, now)
            case ml.UserStateReceived(source, state, join):
                self.serf.merge(state, now, join=join, source=source)
            case ml.MemberJoined(node):
                self.serf.member_joined(node.name, node.address, node.meta, node.versions, now)
            case ml.MemberUpdated(node):
                self.serf.member_updated(node.name, node.address, node.meta, node.versions, now)
            case ml.MemberFailed(node):
                self.serf.member_failed(node.name, now)
            case ml.MemberLeft(node):
                self.serf.member_left(node.name, now)
            case ml.NameConflict(existing, other):
                self.serf.name_conflict(existing.name, other.address, now)
            case ml.JoinFinished(number, contacted) if number in self.rejoins:
                others = self.rejoins.pop(number)
                if not contacted and others.addresses:
                    self.rejoin(others, now)
            case ml.JoinFinished(_, contacted):
                self.serf.join_ended(contacted, now)
            case ml.BroadcastFinished(number):
                self.serf.broadcast_finished(self.broadcasts.pop(number), now)
            case ml.MemberlistLeft():
                self.serf.membership_left(now)

    def carry_out(self, effect: se.Effect, now: float) -> None:  # noqa: C901
        """Do what Serf asks of the layer."""
        match effect:
            case se.Broadcast(number, payload, _, key):
                try:
                    ours = self.layer.broadcast(
                        payload, now, key=key, priority=effect.rank, to_all=effect.to_all
                    )
                    self.broadcasts[ours] = number
                except ml.MemberlistError:  # Flow control and `leave` wait for every broadcast.
                    self.serf.broadcast_finished(number, now)
            case se.SendReply(to, _, payload):
                with suppress(ValueError):  # The query named an invalid address.
                    self.layer.message(to, payload, now)
            case se.UpdateMeta(meta):
                self.layer.update_meta(meta, now)
            case se.Reconnect(name, address):
                self.layer.look_for(name, address, now)
            case se.LeaveMembership():
                self.layer.leave(now, timeout=self.serf.config.broadcast_timeout)
            case se.ChangeKeyring():
                self.change_keyring(effect, now)
            case se.Rejoin():
                self.rejoin(effect, now)
            case se.Remember(record):
                self.disk["snapshot"] += self.snapshot.append(record)
                if self.snapshot.is_large:
                    self.disk["snapshot"] = self.snapshot.compacted()
                    self.snapshot.replaced()

    def change_keyring(self, wanted: se.ChangeKeyring, now: float) -> None:
        """Change the keys, and save them before the member that has asked is told."""
        changes = {
            se.KeyChange.INSTALL: self.keyring.add,
            se.KeyChange.USE: self.keyring.use,
            se.KeyChange.REMOVE: self.keyring.remove,
        }
        try:
            changes[wanted.change](wanted.key)
            self.disk["keys"] = " ".join(key.hex() for key in self.keyring.keys).encode()
        except (ml.KeyringError, ValueError, OSError) as error:
            self.serf.keyring_changed(wanted.number, now, error=str(error))
        else:
            self.serf.keyring_changed(wanted.number, now)

    def rejoin(self, known: se.Rejoin, now: float) -> None:
        """Contact the first of the members from before the restart."""
        with suppress(ml.MemberlistError):  # This member is leaving again.
            number = self.layer.join(known.addresses[:1], now, names=known.names[:1])
            self.rejoins[number] = se.Rejoin(known.addresses[1:], known.names[1:])


def run(members: dict[str, Member], start: float, end: float) -> Iterator[tuple[str, object]]:
    """Connect the members in virtual time, and yield their events."""
    for tick in range(round(start * 50), round(end * 50)):
        for name, member in members.items():
            for output in member.pump(now := tick / 50):
                if not isinstance(output, ml.SendMessage):
                    yield name, output
                elif output.name in members:
                    members[output.name].layer.receive_message(output.data, now)


if __name__ == "__main__":
    ArgumentParser(description=__doc__, formatter_class=RawTextHelpFormatter).parse_args()
    key = os.urandom(32)
    members = {name: Member(name, Random(name), 0.0, {}, key) for name in ("web", "db")}
    members["web"].join(["db"], 0.0)
    events = list(run(members, 0.0, 1.0))
    members["web"].serf.fire("deploy", b"v2", 1.0)
    members["web"].serf.leave(1.0)
    for name, event in [*events, *run(members, 1.0, 10.0)]:
        print(name, type(event).__name__)
