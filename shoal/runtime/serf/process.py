"""The agent's process: startup, join, signal handling and shutdown.

Source: serf's cmd/serf/command/agent/command.go.
"""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import Sequence

from memberlist import MemberlistError
from serfevents import SerfEventsError
from shoal.base.platforms import SIGHUP, add_signal_handler, run_server, signals
from shoal.errors import CannotStart
from shoal.runtime.serf.commands import Commands, list_errors
from shoal.runtime.serf.files import FileError
from shoal.runtime.serf.journal import Journal
from shoal.runtime.serf.options import HelpWanted, OptionError, doubts, parse, usage
from shoal.runtime.serf.rpc import RpcServer
from shoal.runtime.serf.service import Service


class Process:
    """Runs one Serf agent as an operating system process, with signal handling and RPC.

    Raises:
        OptionError: The command line or a configuration file is invalid.
    """

    def __init__(self, arguments: Sequence[str]) -> None:
        self._arguments = arguments
        self.options = parse(arguments)
        self.journal = Journal()
        self._printer = self.journal.listen(self.options.log_level, print_line)
        self._service = Service(self.options, self.journal)
        self._signals: asyncio.Queue[signal.Signals] = asyncio.Queue()

    async def run(self) -> int:
        """Run the agent until it leaves the cluster, is stopped or fails; return the exit code."""
        loop = asyncio.get_running_loop()
        for number in signals("SIGINT", "SIGTERM", "SIGHUP"):
            add_signal_handler(loop, number, self._signals.put_nowait, number)
        service = self._service
        rpc = RpcServer(self.options.rpc_auth, Commands(service).execute, self.journal)
        try:
            say("Starting Serf agent...")
            for doubt in doubts(self.options):
                self.journal.warn("agent", doubt)
            await service.start()
            say("Starting Serf agent RPC...")
            try:
                await rpc.start(self.options.rpc_address)
            except OSError as error:
                raise CannotStart(f"Error starting RPC listener: {error}") from None
            self._introduce()
            return await self._live()
        except CannotStart as error:
            say(str(error))
            return 1
        finally:
            await service.close()
            await rpc.close()

    def _introduce(self) -> None:
        options = self.options
        host, port = self._service.address
        say("Serf agent running!")
        for title, value in (
            ("Node name", f"'{options.node_name}'"),
            ("Bind addr", f"'{host}:{port}'"),
            ("RPC addr", f"'{options.rpc_addr}'"),
            ("Encrypted", str(bool(self._service.machine.keys)).lower()),
            ("Snapshot", str(bool(options.snapshot_path)).lower()),
            ("Profile", options.profile),
            ("Message Compression Enabled", str(options.enable_compression).lower()),
        ):
            print(f"{title:>31}: {value}", flush=True)

    # --- joining -----------------------------------------------------------------------------

    @property
    def _is_leaving(self) -> bool:
        return self._service.machine.events.is_leaving

    async def _join(self) -> None:
        await self._start_join()
        if not self._is_leaving:
            say("Log data will now stream in as it occurs:\n")
            await self._retry_join()

    async def _start_join(self) -> None:
        """Join the cluster through the addresses given with `-join`.

        Raises:
            CannotStart: No member responds.
        """
        if seeds := list(filter(None, self.options.start_join)):
            replay = self.options.replay_on_join
            say(f"Joining cluster...(replay: {str(replay).lower()})")
            contacted, failures = await self._service.join(seeds, replay=replay)
            if contacted:
                print(f"    Join completed. Synced with {contacted} initial agents", flush=True)
            elif not self._is_leaving:
                raise CannotStart(list_errors(failures))

    async def _retry_join(self) -> None:
        """Join through the addresses given with `-retry-join`, retrying until a member responds.

        Raises:
            CannotStart: No member has responded after the first attempt and `-retry-max` retries.
                If `-retry-max` is 0 (the default), the number of retries is unlimited.
        """
        options, journal = self.options, self.journal
        seeds = list(filter(None, options.retry_join))
        attempts = 0
        while seeds and not self._is_leaving:
            replay = options.replay_on_join
            contacted, failures = await self._service.join(seeds, replay=replay)
            if contacted:
                journal.info("agent", f"Join completed. Synced with {contacted} initial agents")
            if contacted or self._is_leaving:
                return
            attempts += 1
            if 0 < options.retry_max_attempts < attempts:
                raise CannotStart("maximum retry join attempts made, exiting")
            wait = max(options.retry_interval, 1.0)
            journal.warn("agent", f"Join failed: {list_errors(failures)}, retrying in {wait:g}s")
            await asyncio.sleep(wait)

    # --- living ------------------------------------------------------------------------------

    async def _live(self) -> int:
        """Join the cluster, and handle signals until the agent stops; return the exit code.

        SIGHUP reloads the configuration. Any other handled signal stops the agent.
        """
        over = asyncio.ensure_future(self._service.over.wait())
        joining = asyncio.ensure_future(self._join())
        try:
            while True:
                heard = asyncio.ensure_future(self._signals.get())
                waiting = {over, heard} | ({joining} if not joining.done() else set())
                await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
                if over.done():
                    heard.cancel()
                    return 0
                if joining.done():
                    joining.result()
                if heard.done():
                    say(f"Caught signal: {heard.result().name}")
                    if heard.result() is not SIGHUP:
                        return await self._end(heard.result())
                    self._reload()
                heard.cancel()
        finally:
            over.cancel()
            joining.cancel()

    async def _end(self, reason: signal.Signals) -> int:
        """Handle SIGINT or SIGTERM, and return the exit code.

        The agent leaves the cluster gracefully on SIGINT unless `skip_leave_on_interrupt` is set,
        and on SIGTERM if `leave_on_terminate` is set. The exit code is 0 after a completed leave,
        and 1 otherwise.
        """
        options = self.options
        wants = {
            signal.SIGINT: not options.skip_leave_on_interrupt,
            signal.SIGTERM: options.leave_on_terminate,
        }
        if not wants[reason]:
            return 1
        say("Gracefully shutting down agent...")
        leaving = asyncio.ensure_future(self._service.leave())
        again = asyncio.ensure_future(self._signals.get())
        await asyncio.wait({leaving, again}, return_when=asyncio.FIRST_COMPLETED)
        again.cancel()
        if leaving.done():
            return 0 if not leaving.exception() and leaving.result() else 1
        leaving.cancel()
        return 1

    def _reload(self) -> None:
        """Reload the configuration, and apply the new log level, event handlers and tags.

        The tags are left unchanged if the reloaded configuration specifies a tags file.
        """
        say("Reloading configuration...")
        try:
            options = parse(self._arguments)
            self.journal.change(self._printer, options.log_level)
            self._service.handlers.change(options.scripts)
            if not options.tags_file:
                self._service.set_tags(options.tags)
        except (OptionError, SerfEventsError, MemberlistError, FileError) as error:
            say(f"Failed to reload configs: {error}")


def say(text: str) -> None:
    """Print a status line of the process, with Serf's prefix `==>`."""
    print(f"==> {text}", flush=True)


def print_line(line: str) -> None:
    """Print a log line, escaping characters that the terminal cannot encode."""
    encoding = sys.stdout.encoding or "utf-8"
    shown = line.encode(encoding, "backslashreplace").decode(encoding)
    print(f"    {shown}", flush=True)


async def start(arguments: Sequence[str]) -> int:
    """Run an agent; return the exit code."""
    return await Process(arguments).run()


def main(arguments: Sequence[str], program: str) -> int:
    """Run the `shoal agent` command in a new event loop; return the exit code."""
    try:
        return run_server(start(arguments))
    except HelpWanted:
        print(usage(program))
        return 0
    except OptionError as error:
        print(f"{program}: {error} (see -help)", file=sys.stderr)
        return 1
