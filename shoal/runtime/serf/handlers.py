"""Event handlers: scripts that run when an event occurs, and get the same input as in Serf.

A script's environment variables contain the kind of event and the local member's name and tags. For
a user event or query, the variables also contain the name and Lamport time of the event or query.
Standard input contains the affected members of a membership event (one per line), or the payload of
a user event or query. For a query, the script's output (standard output and standard error) is sent
as the response, unless the output is empty or the script exits with a non-zero status. A response
that exceeds `query_response_size_limit` is not sent, and a warning is logged.

Source: serf's cmd/serf/command/agent/event_handler.go and invoke.go. The format of the input was
checked against Serf 0.9.4.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from attrs import frozen

from memberlist import MemberlistError
from serfevents import Member, MembersChanged, QueryReceived, SerfEventsError, UserEventReceived
from shoal.base.process.subprocesses import kill, start
from shoal.runtime.serf.event_filters import KINDS, Filter, Happening, kind_of, parse_filters, title
from shoal.runtime.serf.journal import Journal

#: The maximum size of a script's output, in bytes. As in Serf, only the end of the output is kept.
OUTPUT_MAX = 8 * 1024

#: A warning is logged if a handler script runs for longer than this many seconds.
SLOW = 1.0

#: The maximum number of events queued for scripts. Further events are dropped with a warning.
WAITING_MAX = 512


@frozen
class Script:
    """A shell command, and the events that trigger it."""

    filter: Filter
    command: str


def parse_script(text: str) -> tuple[Script, ...]:
    """Parse an `-event-handler` value, and return one `Script` for each event filter in it.

    The value is `filters=script`, or just `script` to match all events. Commas separate the
    filters. A filter is a kind of event (such as `member-join`), `user:name`, `query:name` or `*`.

    Raises:
        ValueError: The kind of event is unknown, or the script is missing.
    """
    filters, equals, command = text.partition("=")
    if not equals:
        filters, command = "", text
    if not command.strip():
        raise ValueError(f"the event handler {text!r} has no script")
    filters = ",".join(word.strip() for word in filters.split(","))
    try:
        return tuple(Script(wanted, command.strip()) for wanted in parse_filters(filters))
    except ValueError as error:
        advice = f"valid types are {', '.join(KINDS)}; if the script contains '=', write *={text}"
        raise ValueError(f"{error}: {advice}") from None


# --- the input of a script --------------------------------------------------------------------


def environment(happening: Happening, own: Member) -> dict[str, str]:
    """Return the `SERF_*` environment variables for a handler script.

    The variables describe the event `happening`, and the name and tags of the local member `own`.
    """
    variables = {
        "SERF_EVENT": kind_of(happening),
        "SERF_SELF_NAME": own.name,
        "SERF_SELF_ROLE": own.tags.get("role", ""),
    }
    for tag, value in own.tags.items():
        variables["SERF_TAG_" + re.sub("[^A-Z0-9_]", "_", tag.upper())] = value
    match happening:
        case UserEventReceived(ltime, name):
            variables |= {"SERF_USER_EVENT": name, "SERF_USER_LTIME": str(ltime)}
        case QueryReceived(ltime=ltime, name=name):
            variables |= {"SERF_QUERY_NAME": name, "SERF_QUERY_LTIME": str(ltime)}
        case MembersChanged():
            pass
    # Remove NUL characters, which an environment cannot contain. An event with a NUL must not
    # prevent the scripts from running.
    return {name: value.replace("\0", "") for name, value in variables.items()}


def standard_input(happening: Happening) -> bytes:
    """Return the standard input for a handler script.

    For a membership event, the input has one line for each affected member. For a user event or
    query, the input is the payload. A newline is appended unless the payload is empty or already
    ends with a newline.
    """
    if not isinstance(happening, MembersChanged):
        payload = happening.payload
        return payload if not payload or payload.endswith(b"\n") else payload + b"\n"
    lines = []
    for member in happening.members:
        tags = ",".join(f"{tag}={value}" for tag, value in member.tags.items())
        role = member.tags.get("role", "")
        words = (_clean(member.name), member.address[0], _clean(role), _clean(tags))
        lines.append("\t".join(words) + "\n")
    return "".join(lines).encode("utf-8", "surrogateescape")


def _clean(word: str) -> str:
    return word.replace("\t", "\\t").replace("\n", "\\n")


# --- running ----------------------------------------------------------------------------------

Respond = Callable[[int, bytes], None]


class Handlers:
    """Runs scripts for events, sequentially and in event order, as Serf does.

    Args:
        scripts: The initial scripts, each with its event filter. `change` replaces the scripts.
        own: Returns the local member.
        respond: Called with a query's ID and a script's output, which is the response to the query.
            If the response can't be sent, the callback may raise `SerfEventsError`,
            `MemberlistError` or `ValueError`. The error is logged as a warning.
        journal: The Serf agent's logger.
    """

    def __init__(
        self,
        scripts: Sequence[Script],
        own: Callable[[], Member],
        respond: Respond,
        journal: Journal,
    ) -> None:
        self.scripts = tuple(scripts)
        self._own = own
        self._respond = respond
        self._journal = journal
        self._waiting: asyncio.Queue[Happening] = asyncio.Queue(WAITING_MAX)

    def change(self, scripts: Sequence[Script]) -> None:
        """Replace the handler scripts; the new scripts apply from the next event onwards."""
        self.scripts = tuple(scripts)

    def handle(self, happening: Happening) -> None:
        """Queue an event for the handler scripts whose filters match the event.

        If the queue is full, drop the event and log a warning.
        """
        if not any(script.filter.admits(happening) for script in self.scripts):
            return
        try:
            self._waiting.put_nowait(happening)
        except asyncio.QueueFull:
            self._journal.warn("agent", f"Dropping event for slow scripts: {title(happening)}")

    async def run(self) -> None:
        """Run the matching handler scripts for each queued event, until the task is cancelled."""
        while True:
            happening = await self._waiting.get()
            for script in self.scripts:
                if script.filter.admits(happening):
                    await self._invoke(script, happening)

    async def _invoke(self, script: Script, happening: Happening) -> None:
        slow = asyncio.get_running_loop().call_later(SLOW, self._warn_slow, script)
        try:
            status, output = await run_script(
                script.command,
                environment(happening, self._own()),
                standard_input(happening),
            )
        except (OSError, ValueError) as error:
            self._journal.error("agent", f"Error invoking script '{script.command}': {error}")
            return
        finally:
            slow.cancel()
        shown = output.decode("utf-8", "replace")
        self._journal.debug("agent", f"Event '{kind_of(happening)}' script output: {shown}")
        if status:
            text = f"Error invoking script '{script.command}': exit status {status}"
            self._journal.error("agent", text)
        elif isinstance(happening, QueryReceived) and output:
            try:
                self._respond(happening.query, output)
            except (SerfEventsError, MemberlistError, ValueError) as error:
                text = f"Failed to respond to query '{happening.name}': {error}"
                self._journal.warn("agent", text)

    def _warn_slow(self, script: Script) -> None:
        self._journal.warn(
            "agent", f"Script '{script.command}' slow, execution exceeding {SLOW:.0f}s"
        )


async def run_script(command: str, variables: Mapping[str, str], given: bytes) -> tuple[int, bytes]:
    """Run a shell command; return its exit status and its last `OUTPUT_MAX` bytes of output.

    Raises:
        OSError: The command can't be started.
        ValueError: The command contains a NUL character.
    """
    starting = asyncio.create_subprocess_shell(
        command,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env=os.environ | dict(variables),
        start_new_session=True,  # so that the script's children can be killed with it
    )
    process = await start(starting)
    try:
        output, _ = await asyncio.gather(_read_end(process.stdout), _feed(process.stdin, given))
        return await process.wait(), output
    except asyncio.CancelledError:
        await kill(process)
        raise


async def _feed(stdin: asyncio.StreamWriter | None, given: bytes) -> None:
    assert stdin is not None
    with suppress(BrokenPipeError, ConnectionResetError):  # the script doesn't read its input
        stdin.write(given)
        await stdin.drain()
        stdin.close()
        await stdin.wait_closed()


async def _read_end(stdout: asyncio.StreamReader | None) -> bytes:
    assert stdout is not None
    kept = b""
    while chunk := await stdout.read(1 << 16):
        kept = (kept + chunk)[-OUTPUT_MAX:]
    return kept
