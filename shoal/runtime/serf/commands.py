"""Executes Serf's RPC commands on the running agent; many error messages use Serf's wording.

Source: serf's cmd/serf/command/agent/ipc.go, version 0.9.4.
"""

from __future__ import annotations

import asyncio
import base64
import binascii
import os
import platform
import sys
from typing import Any

from memberlist import MemberlistError
from serfevents import (
    InvalidExpression,
    KeyChange,
    Member,
    PayloadTooLarge,
    QueryAcknowledged,
    QueryAnswered,
    QueryFinished,
    QueryReceived,
    SerfEventsError,
    TagExpression,
    UnknownQuery,
    compile_expression,
)
from serfevents.queries import INTERNAL_PREFIX, PING
from shoal.runtime.serf import records
from shoal.runtime.serf.event_filters import Happening, parse_filters
from shoal.runtime.serf.files import FileError
from shoal.runtime.serf.journal import rank
from shoal.runtime.serf.rpc import Client
from shoal.runtime.serf.service import QueryEvent, Service
from shoal.runtime.serf.session import STREAMS_MAX, Asked

FILTER_INVALID = "Invalid event filter"
STREAM_EXISTS = "Stream with given sequence exists"
STREAMS_TOO_MANY = "Too many streams"
MONITOR_EXISTS = "Monitor already exists"
QUERY_UNKNOWN = "No pending queries matching ID"
QUERY_RESERVED = "Queries cannot contain the '_serf_' prefix"

#: The maximum number of complete queries whose `done` record waits for the query's deadline. Beyond
#: this limit, the oldest record is sent immediately.
ENDING_MAX = 4096

KEY_CHANGES = {
    "install-key": KeyChange.INSTALL,
    "use-key": KeyChange.USE,
    "remove-key": KeyChange.REMOVE,
}

_GO_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "i686": "386"}


class Commands:
    """Executes the requests of Serf RPC clients on one running Serf agent."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._streams: dict[Client, None] = {}
        self._ending: dict[int, tuple[Client, int, asyncio.TimerHandle]] = {}
        service.listeners.append(self._notify_streams)

    async def execute(self, client: Client, asked: Asked) -> None:
        """Execute one request, and send the result or the error message to the client."""
        try:
            await self._execute(client, asked)
        except (SerfEventsError, MemberlistError, FileError, ValueError) as error:
            client.answer(asked, explain(error))

    async def _execute(self, client: Client, asked: Asked) -> None:  # noqa: C901, PLR0912 - a table
        service, fields = self._service, asked.fields
        match asked.command:
            case "event":
                fire, coalesce = service.machine.fire, fields["Coalesce"]
                service.call(fire, fields["Name"], fields["Payload"], coalesce=coalesce)
                client.answer(asked)
            case "force-leave":
                self._force_leave(fields["Node"], prune=fields["Prune"])
                client.answer(asked)
            case "join":
                contacted, failures = await service.join(
                    fields["Existing"], replay=fields["Replay"]
                )
                error = "" if contacted else list_errors(failures)
                client.answer(asked, error, records.joined(contacted))
            case "members":
                client.answer(asked, body=records.members(service.machine.events.members))
            case "members-filtered":
                self._filter_members(client, asked)
            case "stream":
                self._start_stream(client, asked)
            case "monitor":
                self._start_monitor(client, asked)
            case "stop":
                self._stop(client, fields["Stop"])
                client.answer(asked)
            case "leave":
                await self._leave(client, asked)
            case "install-key" | "use-key" | "remove-key":
                await self._change_key(client, asked)
            case "list-keys":
                answered = await service.ask_keys(service.machine.list_keys)
                client.answer(asked, answered.error, records.keys(answered))
            case "tags":
                deleted, own = fields["DeleteTags"], self._own.tags
                kept = {tag: value for tag, value in own.items() if tag not in deleted}
                service.set_tags(kept | fields["Tags"])
                client.answer(asked)
            case "query":
                self._ask_query(client, asked)
            case "respond":
                self._respond(client, asked)
            case "stats":
                client.answer(asked, body=self._statistics())
            case "get-coordinate":
                client.answer(
                    asked, body=records.coordinate(service.machine.coordinate(fields["Node"]))
                )
            case command:
                raise AssertionError(f"no handler for command {command}")

    @property
    def _own(self) -> Member:
        return self._service.own

    # --- members and this agent --------------------------------------------------------------

    def _filter_members(self, client: Client, asked: Asked) -> None:
        """Respond with the members that match the request's name, status and tag filters.

        As in Serf, an invalid regular expression in a filter closes the client's connection.
        """
        wanted = asked.fields
        try:
            tags = {tag: whole(text) for tag, text in wanted["Tags"].items()}
            status = whole(wanted["Status"]) if wanted["Status"] else None
            name = whole(wanted["Name"]) if wanted["Name"] else None

            def matches(member: Member) -> bool:
                if any(not value.search(member.tags.get(tag, "")) for tag, value in tags.items()):
                    return False
                if status is not None and not status.search(member.status.name.lower()):
                    return False
                return name is None or name.search(member.name)

            members = [*filter(matches, self._service.machine.events.members)]
        except InvalidExpression as error:
            client.session.over = f"Failed to compile regex: {error}"
            return
        client.answer(asked, body=records.members(members))

    def _force_leave(self, node: str, *, prune: bool) -> None:
        service = self._service
        service.journal.info("agent", f"Force leaving node: {node}")
        if node != service.machine.name:  # this member would only refute its own leave
            service.call(service.machine.force_leave, node, prune=prune)

    async def _leave(self, client: Client, asked: Asked) -> None:
        self._service.journal.info("agent.ipc", "Graceful leave triggered")
        complete = await self._service.leave()
        client.answer(asked, "" if complete else "timeout while waiting for graceful leave")
        self._service.over.set()

    def _statistics(self) -> dict[str, Any]:
        service = self._service
        scripts = service.handlers.scripts
        return {
            "agent": {"name": service.machine.name},
            "event_handlers": {
                f"{script.filter.kind}:{script.filter.name}": script.command for script in scripts
            },
            "runtime": runtime(),
            "serf": service.machine.statistics(),
            "tags": dict(self._own.tags),
        }

    # --- keys --------------------------------------------------------------------------------

    async def _change_key(self, client: Client, asked: Asked) -> None:
        written = asked.fields["Key"]
        try:
            key = base64.b64decode(written, validate=True)
        except (binascii.Error, ValueError):  # ValueError: the key is not ASCII
            client.answer(asked, f"illegal base64 data: {written!r}", records.keys())
            return
        if len(key) not in (16, 24, 32):
            client.answer(asked, "key size must be 16, 24 or 32 bytes", records.keys())
            return
        change, service = KEY_CHANGES[asked.command], self._service
        answered = await service.ask_keys(service.machine.change_key, change, key)
        client.answer(asked, answered.error, records.keys(answered))

    # --- queries -----------------------------------------------------------------------------

    def _ask_query(self, client: Client, asked: Asked) -> None:
        wanted = asked.fields
        name, payload = wanted["Name"], wanted["Payload"]
        if name.startswith(INTERNAL_PREFIX) and (name != PING or payload):
            client.answer(asked, QUERY_RESERVED)
            return
        timeout = wanted["Timeout"] / 1e9 or self._service.machine.events.default_query_timeout
        deadline = asyncio.get_running_loop().time() + timeout

        def tell(event: QueryEvent) -> None:
            match event:
                case QueryAcknowledged(_, source):
                    client.record(asked.number, records.query("ack", source))
                case QueryAnswered(_, source, payload):
                    client.record(asked.number, records.query("response", source, payload))
                case QueryFinished(query, complete=True):
                    self._end_query_at(deadline, query, client, asked.number)
                case QueryFinished():
                    client.record(asked.number, records.query("done"))

        self._service.ask(
            tell,
            name,
            payload,
            # In Serf's RPC, an empty list or expression selects every member.
            nodes=wanted["FilterNodes"] or None,
            tags={tag: text for tag, text in wanted["FilterTags"].items() if text},
            ack=wanted["RequestAck"],
            relay_factor=wanted["RelayFactor"],
            timeout=timeout,
        )
        client.answer(asked)

    def _end_query_at(self, deadline: float, query: int, client: Client, number: int) -> None:
        """Delay `done` as Serf does: `serf query` discards responses that it has yet to print."""
        timer = asyncio.get_running_loop().call_at(deadline, self._end_query, query)
        self._ending[query] = client, number, timer
        if len(self._ending) > ENDING_MAX:
            self._end_query(next(iter(self._ending)))

    def _end_query(self, query: int) -> None:
        client, number, timer = self._ending.pop(query)
        timer.cancel()
        client.record(number, records.query("done"))

    def _respond(self, client: Client, asked: Asked) -> None:
        query = client.session.pending(asked.fields["ID"])
        if query is None:
            client.answer(asked, QUERY_UNKNOWN)
            return
        try:
            self._service.respond(query, asked.fields["Payload"])
        except (UnknownQuery, PayloadTooLarge) as error:
            text = explain(error)
            prefix = "" if text == QUERY_UNKNOWN else "failed to respond to key query: "
            client.answer(asked, prefix + text)
        else:
            client.answer(asked)

    # --- streams and monitors ----------------------------------------------------------------

    def _start_stream(self, client: Client, asked: Asked) -> None:
        streams = client.session.streams
        try:
            filters = parse_filters(asked.fields["Type"])
        except ValueError:
            client.answer(asked, FILTER_INVALID)
            return
        if asked.number in streams:
            client.answer(asked, STREAM_EXISTS)
        elif len(streams) >= STREAMS_MAX:
            client.answer(asked, STREAMS_TOO_MANY)
        else:
            streams[asked.number] = filters
            self._streams[client] = None
            client.answer(asked)

    def _notify_streams(self, happening: Happening) -> None:
        """Send an event to each RPC event subscription (`stream`) whose filters match the event.

        If a client reads too slowly, drop the event for that client and log a warning.
        """
        for client in list(self._streams):
            if client.is_gone:
                del self._streams[client]
                continue
            for number, filters in client.session.streams.items():
                if any(wanted.admits(happening) for wanted in filters):
                    query = 0
                    if isinstance(happening, QueryReceived):
                        query = client.session.expect_response(happening.query)
                    if not client.record(number, records.happening(happening, query)):
                        self._service.journal.warn("agent.ipc", f"Dropping event to {client.name}")

    def _start_monitor(self, client: Client, asked: Asked) -> None:
        session, number, level = client.session, asked.number, asked.fields["LogLevel"]
        if session.monitor is not None:
            client.answer(asked, MONITOR_EXISTS)
            return

        def tell(line: str) -> None:
            client.record(number, records.log(line))

        journal = self._service.journal
        try:
            rank(level)
        except ValueError as error:
            client.answer(asked, str(error))
            return
        session.monitor = number
        client.answer(asked)
        client.monitor = journal.listen(level, tell, replay=True)

    def _stop(self, client: Client, number: int) -> None:
        session = client.session
        session.streams.pop(number, None)
        if session.monitor == number and client.monitor is not None:
            self._service.journal.forget(client.monitor)
            session.monitor = client.monitor = None


# --- texts ------------------------------------------------------------------------------------


def explain(error: Exception) -> str:
    """Return the error message to send to an RPC client.

    `PayloadTooLarge` and `UnknownQuery` use Serf's wording. Other errors use `str(error)`.
    """
    match error:
        case PayloadTooLarge(what="user event", limit=limit):
            return f"user event exceeds configured limit of {limit} bytes before encoding"
        case PayloadTooLarge(what="tags", limit=limit):
            return f"Encoded length of tags exceeds limit of {limit} bytes"
        case PayloadTooLarge(what=what, limit=limit):
            return f"{what} exceeds limit of {limit} bytes"
        case UnknownQuery(reason="answered"):
            return "response already sent"
        case UnknownQuery():
            return QUERY_UNKNOWN
        case _:
            return str(error)


def list_errors(errors: list[str]) -> str:
    """Join error messages in the format of HashiCorp's go-multierror; return "" for no errors."""
    if not errors:
        return ""
    plural = "" if len(errors) == 1 else "s"
    lines = "".join(f"\t* {error}\n" for error in errors)
    return f"{len(errors)} error{plural} occurred:\n{lines}\n"


def whole(text: str) -> TagExpression:
    """Compile the regular expression `text`, anchored with `^` and `$` as in Serf.

    Raises:
        InvalidExpression: The anchored expression is not valid in Go's syntax, or is too large.
    """
    return compile_expression(f"^{text}$")


def runtime() -> dict[str, str]:
    """Return the process statistics that the command `serf info` prints under `runtime`."""
    machine = platform.machine()
    cores = str(os.cpu_count() or 1)
    return {
        "arch": _GO_ARCHITECTURES.get(machine, machine),
        "cpu_count": cores,
        "goroutines": str(len(asyncio.all_tasks())),
        "max_procs": cores,
        "os": sys.platform,
        "version": f"python{platform.python_version()}",
    }
