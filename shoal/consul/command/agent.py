"""`shoal consul agent`: runs one agent in the current process."""

from __future__ import annotations

import asyncio
import inspect
import logging
import logging.handlers
import os
import re
import resource
import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from shoal.consul.agent.configuration import read_command_line
from shoal.consul.agent.error_texts import ConfigurationError
from shoal.consul.agent.journal import Formatter, set_level
from shoal.consul.agent.keys import KEYS
from shoal.consul.agent.log_file import log_to_file
from shoal.consul.agent.node import VERSION
from shoal.consul.agent.serving import ServingAgent
from shoal.consul.agent.settings import Settings
from shoal.consul.command.line import Command, Option, usage
from shoal.errors import ShoalError
from shoal.process.garbage import collect_less_often
from shoal.process.systemd import notify

LOGGER = logging.getLogger("shoal.consul")

#: The maximum number of log lines buffered until the agent has printed its banner.
_WAITING_MAX: Final = 10_000
#: Seconds after which an agent that stopped unexpectedly is restarted.
PAUSE: Final = 2.0


def run(arguments: Sequence[str]) -> int:
    """Run an agent until it stops; return the exit code."""
    if not {"-h", "-help", "--help"}.isdisjoint(arguments):
        print(usage("shoal consul agent", _described()))
        return 0
    try:
        settings = read_command_line(arguments)
        log_to_file(settings)
        log = log_to_output(settings.log_level)
        collect_less_often()
        allow_many_files()
        with process_id(settings.pid_file):
            return asyncio.run(_live(settings, arguments, log))
    except (ConfigurationError, ShoalError, OSError) as error:
        # The member's error message uses the argument names of `Member`.
        text = (
            str(error).replace("by bind=", "by -bind").replace("use directory=", "use -data-dir ")
        )
        print(f"==> {text}", file=sys.stderr)
        return 1


@contextmanager
def process_id(file: Path | None) -> Iterator[None]:
    """Keep this process's ID in the PID file `file` for the duration of a `with` block."""
    if file is not None:
        file.write_text(str(os.getpid()))
    try:
        yield
    finally:
        if file is not None:
            file.unlink(missing_ok=True)


def _described() -> Command:
    """Return the `agent` command, with help texts taken from the docstring of `Settings`."""
    lines = inspect.getdoc(Settings) or ""
    found = re.findall(r"^    (\w+): (.+(?:\n {8}.+)*)", lines, re.MULTILINE)
    abouts = {"bootstrap": "Bootstrap a cluster with only this server."}
    abouts |= {name: " ".join(text.split()) for name, text in found}
    options = [Option(key.flag, abouts.get(key.name, ""), key.takes) for key in KEYS if key.flag]
    options += [
        Option("config-dir", "A directory of configuration files.", "path"),
        Option("config-file", "A configuration file in JSON or HCL.", "path"),
        Option(
            "config-format", "The format of all files, regardless of their extensions.", "hcl|json"
        ),
        Option("hcl", "Settings in HCL, which override all others.", "text"),
        Option("dev", "Run a single server for development, which stores nothing."),
    ]
    about = "Runs an agent until it is stopped. Configuration files support more settings."
    return Command(run=lambda _: 0, about=about, options=options, asks=False)


def allow_many_files() -> None:
    """Raise the soft limit on file descriptors to the hard limit.

    Each blocking query holds a connection open.
    """
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    with suppress(ValueError, OSError):  # macOS rejects the maximum that it reports
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))


def log_to_output(level: str) -> logging.handlers.MemoryHandler:
    """Send the log to standard output in Consul's format, and return the buffering handler.

    Log lines are buffered until the caller sets the handler's `capacity` to 0.
    """
    handler = logging.StreamHandler(sys.stdout)
    handler.setFormatter(Formatter())
    waiting = logging.handlers.MemoryHandler(_WAITING_MAX, logging.CRITICAL, handler)
    logging.getLogger("shoal").addHandler(waiting)
    set_level(level)
    return waiting


async def _live(
    settings: Settings, arguments: Sequence[str], log: logging.handlers.MemoryHandler
) -> int:
    """Run an agent until it leaves the cluster or a signal stops it."""
    signals: asyncio.Queue[signal.Signals] = asyncio.Queue()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        loop.add_signal_handler(number, signals.put_nowait, number)
    print("==> Starting Consul agent...", flush=True)
    code = await _run(settings, arguments, log, signals)
    while code is None:
        LOGGER.error("the agent stopped unexpectedly and is restarting")
        with suppress(TimeoutError):
            async with asyncio.timeout(PAUSE):
                while await signals.get() is signal.SIGHUP:
                    pass
            return 1
        try:
            # Reread the settings, because a reload may have revoked a token since the first start.
            code = await _run(read_command_line(arguments), arguments, log, signals)
        except (ConfigurationError, ShoalError, OSError) as error:  # the disk may still be full
            LOGGER.error("%s", error)  # noqa: TRY400
    notify("STOPPING=1")
    return code


async def _run(
    settings: Settings,
    arguments: Sequence[str],
    log: logging.handlers.MemoryHandler,
    signals: asyncio.Queue[signal.Signals],
) -> int | None:
    """Run an agent until it stops; return the exit code, or None if it must be restarted."""
    async with ServingAgent(settings, lambda: read_command_line(arguments)) as agent:
        print(introduce(agent), flush=True)
        log.capacity = 0
        if settings.without_effect:
            names = ", ".join(settings.without_effect)
            LOGGER.warning("These settings have no effect here: %s", names)
        LOGGER.info("Consul agent running!")
        notify("READY=1")
        return await _obey(agent, signals)


async def _obey(agent: ServingAgent, signals: asyncio.Queue[signal.Signals]) -> int | None:
    """Handle signals until a signal, `consul leave` or a failure stops the agent."""
    left = asyncio.create_task(agent.over.wait())
    broken = asyncio.create_task(agent.node.broken.wait())
    received = asyncio.create_task(signals.get())
    try:
        while True:
            await asyncio.wait([left, broken, received], return_when=asyncio.FIRST_COMPLETED)
            if left.done():
                return 0
            if broken.done():
                return None
            caught = received.result()
            LOGGER.info("Caught: signal=%s", caught.name)
            if caught is not signal.SIGHUP:
                if not _has_to_leave(agent.settings, caught):
                    return 1
                await agent.leave()
                return 0
            try:
                agent.reload()
            except ConfigurationError as error:
                LOGGER.error("the configuration was not reloaded: %s", error)  # noqa: TRY400
            received = asyncio.create_task(signals.get())
    finally:
        for task in (left, broken, received):
            task.cancel()


def _has_to_leave(settings: Settings, caught: signal.Signals) -> bool:
    """Return whether the agent must leave the cluster before exiting on the signal `caught`.

    By default, client agents leave and servers do not.
    """
    if caught is signal.SIGINT:
        skips = settings.skip_leave_on_interrupt
        return not (settings.server if skips is None else skips)
    leaves = settings.leave_on_terminate
    return not settings.server if leaves is None else leaves


def introduce(agent: ServingAgent) -> str:
    """Return the banner that an agent prints at startup."""
    settings = agent.settings
    host, port = agent.node.address
    is_server = settings.server
    encrypts, checks = bool(settings.encrypt), settings.verify_incoming
    http, dns = agent.http_address[1] or -1, agent.dns_address[1] or -1
    https, wan = agent.https_address[1] or -1, agent.wan_port
    lines = {
        "Version": f"'{VERSION}-shoal'",
        "Node ID": f"'{agent.id}'",
        "Node name": f"'{settings.node_name}'",
        "Datacenter": f"'{settings.datacenter}' (Segment: '{'<all>' if is_server else ''}')",
        "Server": f"{_word(is_server)} (Bootstrap: {_word(settings.bootstrap_expect == 1)})",
        "Client Addr": f"[{settings.client_addr}] "
        f"(HTTP: {http}, HTTPS: {https}, xDS: -1, DNS: {dns})",
        "Cluster Addr": f"{host} (LAN: {port}, WAN: {wan})",
        "Encrypt": f"Gossip: {_word(encrypts)}, TLS-Outgoing: {_word(settings.verify_outgoing)}, "
        f"TLS-Incoming: {_word(checks)}, Auto-Encrypt-TLS: false",
    }
    return "\n".join(f"{name:>18}: {value}" for name, value in lines.items()) + "\n\n"


def _word(is_so: bool) -> str:
    return str(is_so).lower()
