"""`shoal rotate-key`: replace the encryption key of a running cluster."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from contextlib import suppress
from uuid import uuid4

from memberlist import Address
from serfevents import SerfEventsError, Status
from serfevents.keytext import decode_key
from serfevents.outputs import KeysAnswered, RotationAdvanced, RotationStopped, Stage
from serfevents.wire.states import decode_state
from shoal.base.net.addresses import format_address
from shoal.base.parsing.text import printable
from shoal.base.process.arguments import Parser, seconds, text
from shoal.base.process.run import run
from shoal.errors import CannotJoin, Refused, Unreachable
from shoal.runtime.member.application import Application
from shoal.runtime.member.core import MemberCore
from shoal.runtime.member.list_remote import LIMITS, request_state
from shoal.runtime.process.arguments import add_place
from shoal.runtime.process.logs import printed_log

#: Seconds between two attempts.
PAUSE = 1.0

#: The number of members that are asked for failed members. One that has restarted knows none.
WITNESSES_MAX = 8

#: The number of members that have left that the warning names.
NAMES_SHOWN = 20

_PREFIX = "rotate-key-"


def main(arguments: Sequence[str], program: str) -> int:
    """Run the command; return the exit code."""
    parser = Parser(
        prog=program,
        description="Make the last key of --key OLD,NEW the only key of every live member. First "
        "add the new key to the configuration of every client and member. The command "
        "joins the cluster while it runs, and can be repeated.",
    )
    add_place(parser)
    add = parser.add_argument
    about = "where the members reach this command (default: a free port of this host)"
    add("--bind", type=text, metavar="HOST:PORT", help=about)
    about = "how long to retry while a member does not respond (default 120)"
    add("--timeout", type=seconds, default=120.0, metavar="SECONDS", help=about)
    options = parser.parse_args(arguments)
    if not options.key:
        parser.error("pass the old and the new key as --key OLD,NEW, or in SHOAL_KEY")
    rotation = _Rotation()
    try:
        member = MemberCore(
            f"{_PREFIX}{uuid4().hex[:8]}",
            bind=options.bind or ("[::]:0" if ":" in options.at[0][0] else "0.0.0.0:0"),
            join=options.at,
            key=options.key,
            application=rotation,
        )
    except ValueError as error:
        parser.error(str(error))
    with printed_log("ERROR"):
        return run(rotation.run(member, options.at, options.key, options.timeout))


class _Rotation(Application):
    def __init__(self) -> None:
        self._ends: asyncio.Queue[object] = asyncio.Queue()
        # The keys that the other members had before the rotation, and those that they used.
        self._installed: set[bytes] = set()
        self._primary: set[bytes] = set()
        self._departed: list[str] = []

    def on_output(self, output: object) -> bool:
        if isinstance(output, (KeysAnswered, RotationStopped)) or (
            isinstance(output, RotationAdvanced) and output.rotation.stage is Stage.DONE
        ):
            self._ends.put_nowait(output)
        return False

    async def run(
        self, member: MemberCore, at: Sequence[Address], keys: Sequence[bytes], timeout: float
    ) -> int:
        now = asyncio.get_running_loop().time
        deadline = now() + timeout
        async with member:
            try:
                await member.join(at)
            except CannotJoin as error:
                raise Unreachable(f"{error}; does --key include the current key?") from error
            if len(set(keys)) == 1:
                raise Refused(
                    "nothing changed: the members already use this key. Pass both keys as --key"
                    " OLD,NEW, or in SHOAL_KEY"
                )
            while reason := await self._attempt(member, keys[-1]):
                if now() > deadline:
                    raise Refused(f"{reason}. Keep both keys, and run the command again")
                print(printable(f"retrying: {reason}"), file=sys.stderr, flush=True)
                await asyncio.sleep(PAUSE)
            names = sorted(each.name for each in member.members if each.name != member.name)
            failed = await _failed_members(member, keys[-1])
        self._report(keys, names, failed)
        return 0

    async def _attempt(self, member: MemberCore, key: bytes) -> str:
        """Run the rotation once; return why it stopped, or "" if it is complete."""
        machine = member.machine
        for each in member.known:
            if each.name.startswith(_PREFIX) and each.status is Status.FAILED:  # a killed run
                member.call(machine.force_leave, each.name)
        if not self._installed:
            member.call(machine.list_keys)
            listed = await self._ends.get()
            assert isinstance(listed, KeysAnswered)
            if listed.error:
                return _explain(f"listing the keys failed: {listed.error}", listed, member)
            self._installed = _of_others(listed.keys, machine.keys)
            self._primary = _of_others(listed.primary_keys, machine.keys[:1])
        member.call(machine.rotate_keys, key)
        if isinstance(end := await self._ends.get(), RotationAdvanced):
            self._departed = [name for name in end.departed if not name.startswith(_PREFIX)]
            return ""
        assert isinstance(end, RotationStopped)
        cause = end.reason.partition("; ")[0]  # the advice is for programs
        return _explain(f"the stage {end.rotation.stage.value} failed: {cause}", end.result, member)

    def _report(self, keys: Sequence[bytes], names: list[str], failed: list[str]) -> None:
        labels = {key: f"key {number} of --key" for number, key in enumerate(keys, 1)}
        removed = sorted(labels.get(key, "an unlisted key") for key in self._installed - {keys[-1]})
        print(f"revoked {', '.join(removed)}" if removed else "nothing changed")
        is_new = self._primary != {keys[-1]}
        which = "new" if is_new else "last"
        print(printable(f"{len(names)} members have only the {which} key: {', '.join(names)}"))
        if not is_new:
            text = "warning: the members already used the last key. If that is the old key, it is"
            print(text, "still valid: run the command again with --key OLD,NEW", file=sys.stderr)
        if left := [name for name in self._departed if name not in failed]:
            shown = ", ".join(left[:NAMES_SHOWN]) + ", ..." * (len(left) > NAMES_SHOWN)
            text = "warning: these members have left or failed, and need the new key to return:"
            print(text, printable(shown), file=sys.stderr)
        if failed:
            text = "warning: these failed members were left out, and need the new key to rejoin:"
            print(text, printable(", ".join(failed)), file=sys.stderr)


def _of_others(counts: Sequence[tuple[str, int]], own: Sequence[bytes]) -> set[bytes]:
    keys = set()
    for encoded, count in counts:
        with suppress(ValueError):  # the rotation reports an invalid key
            if count > ((key := decode_key(encoded)) in own):
                keys.add(key)
    return keys


async def _failed_members(member: MemberCore, key: bytes) -> list[str]:
    """Ask other members, because a new member does not learn of earlier failures."""
    names = {each.name for each in member.known}
    left = {each.name for each in member.known if each.status is not Status.FAILED}

    async def ask(address: Address) -> None:
        size = LIMITS.user_state_size
        try:
            data = (await request_state(address, key=key)).user_state
            state = decode_state(
                data, size_max=size, members_max=LIMITS.nodes, events_size_max=size
            )
        except (Unreachable, SerfEventsError) as error:
            print(printable(f"warning: cannot list failed members: {error}"), file=sys.stderr)
        else:
            names.update(state.status_ltimes)
            left.update(state.left)

    await asyncio.gather(*(ask(each.address) for each in member.nearest(WITNESSES_MAX)))
    return sorted(name for name in names - left if not name.startswith(_PREFIX))


def _explain(reason: str, result: KeysAnswered | None, member: MemberCore) -> str:
    if result is not None and result.responses <= 1 < result.members:
        reason += f"; can the members reach {format_address(member.address)} by UDP?"
    return reason
