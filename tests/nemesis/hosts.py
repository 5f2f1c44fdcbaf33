"""Test hosts, each in a network namespace, connected by a bridge in a separate namespace.

No route leads out of the namespaces, so no traffic can leave them.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from collections.abc import Collection, Iterable, Sequence
from itertools import product

#: What the hosts need: root, and these programs.
PROGRAMS = ("ip", "nft", "nsenter")


def missing() -> str:
    """Return the reason why test hosts are unavailable on this system, or "" if they work."""
    lacks = [name for name in PROGRAMS if shutil.which(name) is None]
    if lacks:
        return f"{', '.join(lacks)} not found: install iproute2, nftables and util-linux"
    if os.geteuid():
        return "test hosts need root"
    name = f"try-{os.getpid()}"
    try:
        _run("ip", "netns", "add", name)
        _run("ip", "netns", "del", name)
    except RuntimeError as error:
        return f"no network namespaces here: {error}"
    return ""


def _run(*words: str, text: str | None = None) -> str:
    done = subprocess.run(words, check=False, input=text, text=True, capture_output=True)
    if done.returncode:
        raise RuntimeError(f"{' '.join(words)}: {done.stderr.strip()}")
    return done.stdout


class Hosts:
    """A set of test hosts and the state of their network.

    Args:

        names: The hosts' names.
        tag: The prefix of all namespace names. Concurrent runs need different tags.

    Attributes:

        address: The address of each host.
    """

    def __init__(self, names: Sequence[str], tag: str = "shoal-node") -> None:
        self.names = tuple(names)
        self.address = {name: f"10.99.0.{at}" for at, name in enumerate(names, 1)}
        self._tag = tag
        self._cuts: set[tuple[str, str]] = set()
        self._loss: dict[str, int] = {}
        self.close()
        _run("ip", "netns", "add", f"{tag}-switch")
        self._on_switch("ip", "link", "add", "bridge", "type", "bridge")
        self._on_switch("ip", "link", "set", "bridge", "up")
        for name in names:
            space, port = f"{tag}-{name}", f"to-{name}"
            _run("ip", "netns", "add", space)
            line = f"ip link add {port} type veth peer name eth0 netns {space}"
            self._on_switch(*line.split())
            self._on_switch("ip", "link", "set", port, "master", "bridge", "up")
            address = f"addr add {self.address[name]}/24 dev eth0"
            for line in ("link set lo up", address, "link set eth0 up"):
                _run("ip", "-n", space, *line.split())

    def _on_switch(self, *words: str) -> None:
        _run("nsenter", f"--net=/run/netns/{self._tag}-switch", *words)

    def inside(self, name: str) -> list[str]:
        """Return the command prefix that runs a command on a host."""
        return ["nsenter", f"--net=/run/netns/{self._tag}-{name}"]

    def cut(self, pairs: Iterable[tuple[str, str]]) -> None:
        """Drop the traffic from the first host of each pair to the second."""
        self._cuts |= {(one, other) for one, other in pairs if one != other}
        self._apply()

    def part(self, one: Collection[str], others: Collection[str]) -> None:
        """Drop all traffic between two groups, in both directions."""
        self.cut([*product(one, others), *product(others, one)])

    def lose(self, percent: int, names: Iterable[str]) -> None:
        """Drop `percent` percent of the packets that arrive at the named hosts."""
        self._loss.update(dict.fromkeys(names, percent))
        self._apply()

    def heal(self) -> None:
        """Remove all network faults."""
        self._cuts.clear()
        self._loss.clear()
        self._apply()

    def _apply(self) -> None:
        # Packets are dropped where they arrive: a sender that knows of it would try again sooner.
        for name in self.names:
            rules = ["type filter hook input priority 0", "iif lo accept"]
            silent = [one for one, other in sorted(self._cuts) if other == name]
            rules += [f"ip saddr {self.address[one]} drop" for one in silent]
            if name in self._loss:
                rules.append(f"numgen random mod 100 < {self._loss[name]} drop")
            chain = f"table ip faults {{ chain in {{ {'; '.join(rules)}; }}; }}"
            text = f"table ip faults {{}}\ndelete table ip faults\n{chain}\n"
            _run(*self.inside(name), "nft", "-f", "-", text=text)

    def close(self) -> None:
        """Kill the hosts' remaining processes, and remove the hosts."""
        for space in _run("ip", "netns", "list").split():
            if space.startswith(f"{self._tag}-"):
                for pid in _run("ip", "netns", "pids", space).split():
                    os.kill(int(pid), signal.SIGKILL)
                _run("ip", "netns", "del", space)
