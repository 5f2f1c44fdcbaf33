"""`shoal rotate-key`: replace the encryption key of a running cluster."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from uuid import uuid4

from memberlist import Address
from serfevents.outputs import RotationAdvanced, RotationStopped, Stage
from shoal.errors import CannotJoin, Refused, Unreachable
from shoal.member.application import Application
from shoal.member.core import MemberCore
from shoal.net.addresses import format_address
from shoal.parsing.text import printable
from shoal.process.arguments import Parser, add_place, seconds, text
from shoal.process.logs import printed_log
from shoal.process.run import run

#: Seconds between two attempts.
PAUSE = 1.0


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
            f"rotate-key-{uuid4().hex[:8]}",
            bind=options.bind or ("[::]:0" if ":" in options.at[0] else "0.0.0.0:0"),
            join=[format_address(options.at)],
            key=options.key,
            application=rotation,
        )
    except ValueError as error:
        parser.error(str(error))
    with printed_log("ERROR"):
        return run(rotation.run(member, options.at, options.key[-1], options.timeout))


class _Rotation(Application):
    def __init__(self) -> None:
        self._ends: asyncio.Queue[RotationAdvanced | RotationStopped] = asyncio.Queue()

    def on_output(self, output: object) -> bool:
        if isinstance(output, RotationStopped) or (
            isinstance(output, RotationAdvanced) and output.rotation.stage is Stage.DONE
        ):
            self._ends.put_nowait(output)
        return False

    async def run(self, member: MemberCore, at: Address, key: bytes, timeout: float) -> int:
        now = asyncio.get_running_loop().time
        deadline = now() + timeout
        async with member:
            try:
                await member.join([format_address(at)])
            except CannotJoin as error:
                raise Unreachable(f"{error}; does --key include the current key?") from error
            while True:
                member.call(member.machine.rotate_keys, key)
                if isinstance(end := await self._ends.get(), RotationAdvanced):
                    break
                reason = _explain(end, member)
                if now() > deadline:
                    raise Refused(f"{reason}. Keep both keys, and run the command again")
                print(printable(f"retrying: {reason}"), file=sys.stderr, flush=True)
                await asyncio.sleep(PAUSE)
            names = sorted(each.name for each in member.members if each.name != member.name)
        print(printable(f"{len(names)} members have only the new key: {', '.join(names)}"))
        return 0


def _explain(end: RotationStopped, member: MemberCore) -> str:
    cause = end.reason.partition("; ")[0]  # the advice is for programs
    reason = f"the stage {end.rotation.stage.value} failed: {cause}"
    if end.result is not None and end.result.responses <= 1 < end.result.members:
        reason += f"; can the members reach {format_address(member.address)} by UDP?"
    return reason
