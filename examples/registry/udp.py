"""The driver: runs a server, an agent or a client on a UDP socket and the real clock.

It encrypts and authenticates every datagram with the keys in the environment variable `KEY`.
"""

import os
import signal
import socket
from collections.abc import Callable
from contextlib import suppress
from ipaddress import IPv4Address
from time import monotonic

from memberlist import DecodeError, Keyring, SendMessage

from .client import Client
from .member import Member
from .messages import Reply, Request

PURPOSE = b"registry"  # Another program with the same key cannot be mistaken for a peer.


class Stopped(SystemExit):
    """Ctrl-C or SIGTERM has arrived. Unless it is caught, the program exits."""


class Driver:
    """Owns a process's socket, and its handlers for Ctrl-C and SIGTERM."""

    def __init__(self, address: str) -> None:
        self._keyring = read_keys([address])
        # An exception from a handler could interrupt a state machine, so `run` raises it later.
        self._signals: list[int] = []
        for each in signal.SIGINT, signal.SIGTERM:
            signal.signal(each, lambda number, _: self._signals.append(number))
        self._udp = socket.socket(type=socket.SOCK_DGRAM)
        try:
            self._udp.bind(parse_address(address))
        except (OSError, ValueError) as error:
            self.close()
            raise OSError(f"cannot listen on {address}: {error}") from None
        with suppress(OSError):  # A larger buffer loses less of a burst.
            self._udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2 << 20)
        self.name = "{}:{}".format(*self._udp.getsockname())

    def close(self) -> None:
        self._udp.close()

    def run(self, machine: Member | Client, until: Callable[[], object] = lambda: False) -> None:
        """Run until a condition holds, which is tested at least ten times a second.

        Raises:
            Stopped: A signal has arrived. You may call `run` again, for example to leave.
        """
        while not self._signals:
            if monotonic() >= machine.next_timeout():
                machine.handle_timeout(monotonic())
            for output in iter(machine.poll, None):
                if isinstance(output, SendMessage):
                    with suppress(OSError, ValueError):  # The protocols tolerate a lost datagram.
                        self._udp.sendto(self._seal(output.data), parse_address(output.name))
                elif isinstance(output, str):
                    print(output, flush=True)
            if until():
                return
            self._udp.settimeout(min(max(machine.next_timeout() - monotonic(), 0.001), 0.1))
            try:
                data, (host, port) = self._udp.recvfrom(65536)
                if self._keyring:
                    data = self._keyring.open(data, PURPOSE)
            # Windows reports a dead peer as a reset. `DecodeError` means that no key fits.
            except (TimeoutError, ConnectionResetError, DecodeError):
                continue
            machine.receive(data, f"{host}:{port}", monotonic())
        raise Stopped(128 + self._signals.pop())

    def ask(self, client: Client, request: Request) -> Reply:
        """Make a request, and wait for its reply."""
        client.ask(request, monotonic())
        self.run(client, until=lambda: client.reply)
        assert client.reply is not None
        return client.reply

    def _seal(self, data: bytes) -> bytes:
        return self._keyring.seal(data, PURPOSE, os.urandom(12)) if self._keyring else data


def read_keys(addresses: list[str]) -> Keyring:
    """Return the keys in `KEY`. Only a process that stays on loopback `addresses` may have none."""
    advice = "set KEY to the same output of `openssl rand -hex 32` for all processes"
    try:
        keys = [bytes.fromhex(key) for key in os.environ.get("KEY", "").split(",") if key]
        keyring = Keyring(keys)
    except ValueError:
        raise ValueError(f"KEY is not a key: {advice}") from None
    for address in addresses:
        if not keyring and not IPv4Address(parse_address(address)[0]).is_loopback:
            raise ValueError(f"{address} is beyond loopback: {advice}")
    return keyring


def parse_address(name: str) -> tuple[str, int]:
    """Split `IP:PORT`. A host name is refused, because resolving it would block the loop."""
    host, _, port = name.rpartition(":")
    with suppress(ValueError):
        if 0 <= int(port) < 65536:
            return str(IPv4Address(host)), int(port)
    raise ValueError(f"expected an IPv4 address and a port, such as 127.0.0.1:7001, not {name!r}")
