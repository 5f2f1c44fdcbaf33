"""Runs real `serf agent` processes and Shoal members together on loopback.

An agent is a process from Debian's `serf` package (0.9.4), controlled and observed through the
`serf` command. A Shoal member runs on the asyncio driver, either in this process or, if a test must
pause or kill it, in a separate process. All waits are for conditions and have timeouts.
"""

from __future__ import annotations

import base64
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from random import Random
from typing import Any, ClassVar

import msgpack

from memberlist import Address, Config, Keyring, Memberlist, Node
from tests.support.hosts import Running
from tests.support.ports import free_address
from tests.support.waiting import wait_until

#: Seconds that a condition may take to come true, beyond what detecting a failure needs.
TIMEOUT = 120.0

#: Serf's own protocol range (memberlist's application versions): without it Serf refuses us.
SERF_VERSIONS = (2, 5, 5)

REPOSITORY = Path(__file__).parent.parent.parent

SERF = shutil.which("serf")


def until(condition: Callable[[], object], within: float = TIMEOUT) -> float:
    """Wait until `condition()` is truthy; return the elapsed seconds.

    If the condition still raises `AssertionError` at the timeout, that error is reported.
    """
    start = time.monotonic()
    wait_until(condition, f"not within {within} s", timeout=within, ignore=AssertionError)
    return time.monotonic() - start


def text(address: Address) -> str:
    """Return an address as Serf writes it."""
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def tags(**values: str) -> bytes:
    """Encode metadata as Serf does: 0xff and a map of text, in the old msgpack dialect."""
    packed: bytes = msgpack.packb(values, use_bin_type=False)
    return b"\xff" + packed


def leave_intent(name: str, ltime: int) -> bytes:
    """Encode Serf's leave intent, without which Serf treats a leave as a failure."""
    intent = {"LTime": ltime, "Node": name, "Prune": False}
    packed: bytes = msgpack.packb(intent, use_bin_type=False)
    return b"\x00" + packed


class Started:
    """A process that runs until it is killed.

    Attributes:

        process: The subprocess.
        log: The file that receives the process's output, if `begin` started the process.
    """

    process: subprocess.Popen[bytes]
    log: Path

    def begin(self, command: Sequence[str], log: Path, *, stays: bool = True) -> None:
        """Start a command. If `stays` is true, wait until the process responds."""
        self.log = log
        with log.open("wb") as output:
            self.process = subprocess.Popen(command, stdout=output, stderr=subprocess.STDOUT)
        if stays:
            try:
                until(self._is_up)
            except BaseException:
                self.kill()
                raise

    def _is_up(self) -> bool:
        assert self.process.poll() is None, f"it ended:\n{self.written()}"
        return self.answers()

    def answers(self) -> bool:
        """Return whether the process responds to requests."""
        raise NotImplementedError

    def written(self) -> str:
        """Return the process's output so far."""
        return self.log.read_text(errors="replace")

    def pause(self) -> None:
        """Pause the process."""
        self.process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        """Resume the process."""
        self.process.send_signal(signal.SIGCONT)

    def kill(self) -> None:
        """Kill the process without a graceful leave."""
        self.process.kill()
        self.process.wait()


class Agent(Started):
    """One `serf agent` process.

    Args:

        name: The node name.
        directory: The directory for the agent's configuration and log.
        key: AES key of 16 or 32 bytes, or None for plaintext.
        keyring: Whether the agent has a keyring file, so that keys can be changed.
        compression: Whether the agent compresses messages.
        host: The host to listen on.
        address: The exact address, for a restart; a free port of `host` if None.
        stays: Whether to wait until the agent responds. Pass False if the agent may exit early.
        options: Additional flags.
    """

    #: What is started, before its flags.
    program: ClassVar[tuple[str, ...]] = (SERF or "serf", "agent")

    def __init__(
        self,
        name: str,
        directory: Path,
        *options: str,
        key: bytes | None = None,
        keyring: bool = False,
        compression: bool = True,
        host: str = "127.0.0.1",
        address: Address | None = None,
        stays: bool = True,
    ) -> None:
        assert SERF is not None
        self.name = name
        self.address = address or free_address(host)
        self.rpc = text(free_address())
        self.ring = directory / f"{name}.keyring"
        config: dict[str, Any] = {"enable_compression": compression, "log_level": "debug"}
        if key is not None and keyring:
            self.ring.write_text(json.dumps([base64.b64encode(key).decode()]))
            config["keyring_file"] = str(self.ring)
        elif key is not None:
            config["encrypt_key"] = base64.b64encode(key).decode()
        file = directory / f"{name}.json"
        file.write_text(json.dumps(config))
        command = [*self.program, f"-node={name}", f"-bind={text(self.address)}"]
        command += [f"-rpc-addr={self.rpc}", "-profile=local", f"-config-file={file}", *options]
        self.begin(command, directory / f"{name}.log", stays=stays)

    def answers(self) -> bool:
        """Return whether the agent responds to the `serf` command."""
        return self.cli("info").returncode == 0

    def cli(self, command: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run a serf command against this agent: 0.9.4 wants flags before other arguments."""
        assert SERF is not None
        line = [SERF, command, f"-rpc-addr={self.rpc}", *arguments]
        return subprocess.run(line, capture_output=True, text=True, timeout=TIMEOUT, check=False)

    def members(self) -> dict[str, dict[str, Any]]:
        """Return what `serf members` shows, by name."""
        answer = self.cli("members", "-format=json")
        assert answer.returncode == 0, answer.stderr
        return {member["name"]: member for member in json.loads(answer.stdout)["members"]}

    def status(self, name: str) -> str:
        """Return the status of a member: alive, leaving, left, failed, or unknown."""
        return str(self.members().get(name, {}).get("status", "unknown"))

    def info(self, field: str) -> str:
        """Return one field of `serf info`, such as `health_score`."""
        lines = (line.strip().partition(" = ") for line in self.cli("info").stdout.splitlines())
        return {key: value for key, _, value in lines}[field]

    def keys(self) -> list[bytes]:
        """Return the keys in the agent's keyring file, with the primary key first."""
        return [base64.b64decode(key) for key in json.loads(self.ring.read_text())]

    def join(self, address: Address) -> bool:
        """Run `serf join`; return whether it worked."""
        return self.cli("join", text(address)).returncode == 0


def config(**changes: Any) -> Config:
    """Return the local profile, adjusted for joining a Serf pool.

    The retransmit multiplier is 4 because 2 can miss one of three nodes until the next push/pull.
    """
    return Config.local(**({"app_versions": SERF_VERSIONS, "retransmit_mult": 4} | changes))


class Member:
    """A Shoal member in this process, with helper methods for tests."""

    def __init__(
        self,
        name: str,
        settings: Config,
        *,
        key: bytes | None = None,
        meta: bytes = b"",
        host: str = "127.0.0.1",
    ) -> None:
        self.name = name
        self.keyring = None if key is None else Keyring([key])

        def make(address: Address, now: float) -> Memberlist:
            return Memberlist(
                name,
                address,
                settings,
                rng=Random(name),
                now=now,
                meta=meta,
                keyring=self.keyring,
            )

        self.running: Running[Memberlist] = Running("asyncio", make, host=host)
        self.address = self.running.address
        self.events = self.running.events

    def call(self, method: Callable[[Memberlist, float], Any]) -> Any:
        """Pass one input to the member's state machine."""
        return self.running.call(method)

    def ask(self, question: Callable[[Memberlist], Any]) -> Any:
        """Return the result of calling `question` with the member's state machine."""
        return self.running.ask(question)

    def join(self, *addresses: Address) -> None:
        """Join through the given addresses, and assert that all of them were contacted."""
        join = self.call(lambda machine, now: machine.join(addresses, now))
        until(lambda: [e for e in self.of("JoinFinished") if e.join == join])
        finished = next(e for e in self.of("JoinFinished") if e.join == join)
        assert finished.contacted == len(addresses), finished

    def state(self, name: str) -> str:
        """Return a member's locally known state: alive, suspect, dead, left or unknown."""
        node = self.ask(lambda machine: machine.member(name))
        return "unknown" if node is None else str(node.state.name.lower())

    def view(self, name: str) -> Node:
        """Return the local record of a member, which must be known."""
        node = self.ask(lambda machine: machine.member(name))
        assert isinstance(node, Node), f"{name} is unknown"
        return node

    def await_answers(self) -> None:
        """Wait until more than two further probes have succeeded and the health score is 0."""

        def answered() -> int:
            return int(self.ask(lambda m: m.stats.probes - m.stats.probes_failed))

        before = answered()
        until(lambda: answered() > before + 2)  # the last one may be in flight
        until(lambda: self.health() == 0)

    def health(self) -> int:
        """Return the local health score; 0 is healthy."""
        return int(self.ask(lambda machine: machine.health))

    def incarnation(self) -> int:
        """Return the member's current incarnation."""
        return int(self.ask(lambda machine: machine.incarnation))

    def of(self, kind: str, since: int = 0) -> list[Any]:
        """Return the events of one kind, skipping the first `since` events of any kind."""
        return [event for event in self.events[since:] if type(event).__name__ == kind]

    def kill(self) -> None:
        """Stop the member without a graceful leave."""
        self.running.close()


class Process(Started):
    """A Shoal member in a separate process (member.py), which tests can pause and kill."""

    def __init__(self, name: str, seed: Address, key: bytes | None = None) -> None:
        self.name = name
        command = [sys.executable, "-m", "tests.interop.member", name, text(seed)]
        if key is not None:
            command.append(key.hex())
        self.process = subprocess.Popen(command, cwd=REPOSITORY, env=os.environ | {"CI": ""})


def send(data: bytes, to: Address) -> None:
    """Send one datagram from a temporary socket."""
    with socket.socket(type=socket.SOCK_DGRAM) as sender:
        sender.sendto(data, to)


def packet(kind: int, **fields: Any) -> bytes:
    """Encode a memberlist message in its msgpack dialect: sorted keys and old-style raw strings."""
    packed: bytes = msgpack.packb(dict(sorted(fields.items())), use_bin_type=False)
    return bytes([kind]) + packed


def alive(name: str, address: Address, incarnation: int = 1) -> bytes:
    """Encode an alive message of a member that Serf accepts."""
    return packet(
        4,
        Addr=socket.inet_aton(address[0]),
        Incarnation=incarnation,
        Meta=tags(role="crowd"),
        Node=name,
        Port=address[1],
        Vsn=bytes((1, 5, 2, *SERF_VERSIONS)),
    )
