"""The demonstration: starts servers and agents, kills two of them, and checks each result."""

import os
import socket
import sys
from collections.abc import Callable
from contextlib import ExitStack
from random import Random
from subprocess import PIPE, Popen
from tempfile import TemporaryDirectory
from threading import Thread
from time import monotonic

from .client import Client
from .messages import Deploy, Listing, Lookup
from .udp import Driver

INSTANCES = ["web1:80", "web2:80", "web3:80"]
TIMEOUT = 60.0  # seconds for one step, on a very busy machine


class Process:
    """A server or an agent, and the lines that it has printed."""

    def __init__(self, cleanup: ExitStack, *args: str) -> None:
        command = [sys.executable, "-c", f"import {__name__} as demo; demo.child()", *args]
        # In a session of its own, the child does not receive the terminal's Ctrl-C.
        self._child = Popen(command, stdin=PIPE, stdout=PIPE, text=True, start_new_session=True)
        self._lines: list[str] = []
        self._reader = Thread(target=self._read)
        self._reader.start()
        cleanup.enter_context(self._child)
        cleanup.callback(self.kill)

    def printed(self, prefix: str) -> str:
        """Return the rest of the last line that begins with `prefix`, or ""."""
        if self._child.poll() is not None:
            sys.exit(f"FAILED: a process exited with status {self._child.returncode}")
        found = [line for line in self._lines if line.startswith(prefix)]
        return found[-1].removeprefix(prefix).strip() if found else ""

    def kill(self) -> None:
        self._child.kill()
        self._reader.join()

    def _read(self) -> None:
        for line in self._child.stdout or ():
            self._lines.append(line)


def child() -> None:
    """Run the command line, but exit as soon as the parent does, even if it is killed."""
    from .cli import main  # noqa: PLC0415 - it imports this module

    def exit_with_parent() -> None:
        os.read(sys.stdin.fileno(), 1)
        os._exit(1)

    Thread(target=exit_with_parent, daemon=True).start()
    main()


def demonstrate(driver: Driver) -> None:
    with TemporaryDirectory() as directory, ExitStack() as cleanup:
        Demonstration(driver).run(directory, cleanup)


class Demonstration:
    """Prints a line for each step, or exits with status 1."""

    def __init__(self, driver: Driver) -> None:
        self.driver, self.client = driver, Client([], rng=Random())

    def run(self, directory: str, cleanup: ExitStack) -> None:
        def start(role: str, address: str, argument: str) -> Process:
            return Process(cleanup, role, address, argument, "--servers", ",".join(names))

        names = free_addresses(3)
        servers = [start("server", name, f"{directory}/{n}") for n, name in enumerate(names, 1)]
        self.client = Client(self.printed(servers, "listening on"), rng=Random())
        agents = [start("agent", "127.0.0.1:0", f"web={each}") for each in INSTANCES]
        self.wait("a leader", lambda: any(map(term_led, servers)))
        print("Three servers found each other, and elected a leader.", flush=True)

        check("registrations", self.printed(agents, "web: registered at"), INSTANCES)
        print("Three agents each registered an instance of 'web'.", flush=True)

        listing = self.look_up(INSTANCES, None, is_ranked)
        rtts = [each.rtt or 0.0 for each in listing.instances]
        check("round-trip times", rtts, sorted(rtts))
        print(f"A look-up lists the nearest first: {listing}", flush=True)

        self.driver.ask(self.client, Deploy("v2"))
        check("deploys", self.printed(agents, "deploy"), ["v2"] * 3)
        print("An event announced the deploy of v2 to every agent.", flush=True)

        agents[2].kill()
        index = listing.index
        listing = self.look_up(INSTANCES[:2], index, lambda new: new.index != index)
        print(f"Killed the agent of web3. A waiting look-up returned: {listing}", flush=True)

        max(servers, key=term_led).kill()
        listing = self.look_up(INSTANCES[:2], None, is_ranked)
        print(f"Killed the leader. Look-ups continue: {listing}", flush=True)

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        deadline = monotonic() + TIMEOUT
        self.driver.run(self.client, until=lambda: monotonic() > deadline or condition())
        if monotonic() > deadline:
            sys.exit(f"FAILED: timed out waiting for {what}")

    def printed(self, processes: list[Process], prefix: str) -> list[str]:
        self.wait(repr(prefix), lambda: all(each.printed(prefix) for each in processes))
        return [each.printed(prefix) for each in processes]

    def look_up(
        self, expected: list[str], index: int | None, is_ready: Callable[[Listing], bool]
    ) -> Listing:
        """Repeat a look-up until its listing is ready, and check the addresses."""

        def ask() -> bool:
            reply = self.driver.ask(self.client, Lookup("web", index=index))
            return isinstance(reply, Listing) and is_ready(reply)

        self.wait(f"a listing of {expected}", ask)
        listing = self.client.reply
        assert isinstance(listing, Listing)
        check("instances", sorted(each.address for each in listing.instances), expected)
        return listing


def free_addresses(count: int) -> list[str]:
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)) for _ in range(count)]
        for each in sockets:
            each.bind(("127.0.0.1", 0))
        return ["{}:{}".format(*each.getsockname()) for each in sockets]


def term_led(server: Process) -> int:
    return int(server.printed("leader of term") or 0)


def is_ranked(listing: Listing) -> bool:
    """Return whether the server has probed every agent, and so knows its coordinate."""
    return all(each.rtt is not None for each in listing.instances)


def check(what: str, found: object, expected: object) -> None:
    if found != expected:
        sys.exit(f"FAILED: expected the {what} {expected}, but found {found}")
