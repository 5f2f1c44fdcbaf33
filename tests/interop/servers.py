"""Runs real etcd and ZooKeeper servers on loopback, each in one process on dedicated ports.

Both come from Debian packages. A server starts with an empty data directory and is killed
afterwards. The tests use etcd's JSON gateway, and PyPI's `kazoo` for ZooKeeper.
"""

from __future__ import annotations

import base64
import http.client
import json
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from kazoo.client import KazooClient
from kazoo.handlers.threading import KazooTimeoutError

from memberlist import Address
from tests.interop.agents import Started, text
from tests.support.ports import free_address

ETCD = shutil.which("etcd")

ZOOKEEPER_JAR = Path("/usr/share/java/zookeeper.jar")

JAVA = shutil.which("java") if ZOOKEEPER_JAR.exists() else None

#: Seconds for one request: a bound for a hanging server, not a measurement.
TIMEOUT = 60.0


def encoded(data: bytes) -> str:
    """Return bytes as the JSON gateway carries them."""
    return base64.b64encode(data).decode()


class EtcdError(Exception):
    """An error response from etcd.

    Attributes:

        code: The gRPC status code, such as 11 for OUT_OF_RANGE.
        message: etcd's error message.
    """

    def __init__(self, code: int, message: str) -> None:
        super().__init__(code, message)
        self.code = code
        self.message = message


class Etcd(Started):
    """One `etcd` process that forms a single-member cluster.

    Args:

        directory: The directory for data and the log; must be empty.
        options: Additional flags.
    """

    def __init__(self, directory: Path, *options: str) -> None:
        assert ETCD is not None
        self.address = free_address()
        client, peer = (f"http://{text(address)}" for address in (self.address, free_address()))
        command = [ETCD, f"--data-dir={directory / 'data'}", "--log-level=error"]
        command += [f"--listen-client-urls={client}", f"--advertise-client-urls={client}"]
        command += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
        command += [f"--initial-cluster=default={peer}", *options]
        self.begin(command, directory / "etcd.log")

    def answers(self) -> bool:
        """Return whether the server responds to requests."""
        try:
            return "header" in self.call("kv/range", key=encoded(b"a"))
        except (OSError, EtcdError):
            return False

    def call(self, method: str, **fields: Any) -> dict[str, Any]:
        """Send one request to `/v3/<method>`, and return the response.

        Raises:

            EtcdError: If etcd rejects the request.
        """
        host, port = self.address
        with closing(http.client.HTTPConnection(host, port, timeout=TIMEOUT)) as connection:
            connection.request("POST", f"/v3/{method}", json.dumps(fields))
            answer: dict[str, Any] = json.loads(connection.getresponse().read())
        if "error" in answer:
            raise EtcdError(answer["code"], answer["message"])
        return answer

    @contextmanager
    def stream(self, method: str, **fields: Any) -> Iterator[Iterator[dict[str, Any]]]:
        """Send a streaming request, such as a watch, and yield an iterator over its responses."""
        host, port = self.address
        with closing(http.client.HTTPConnection(host, port, timeout=TIMEOUT)) as connection:
            connection.request("POST", f"/v3/{method}", json.dumps(fields))
            response = connection.getresponse()
            yield (json.loads(line)["result"] for line in response)


class ZooKeeper(Started):
    """One standalone ZooKeeper process.

    Args:

        directory: The directory for data and the log; must be empty.
        extended_types: Whether to enable TTL nodes, which are disabled by default.
        more: Additional lines for `zoo.cfg`.
    """

    def __init__(self, directory: Path, *, extended_types: bool = True, more: str = "") -> None:
        assert JAVA is not None
        self.address: Address = free_address()
        settings = directory / "zoo.cfg"
        settings.write_text(
            f"dataDir={directory / 'data'}\n"
            f"clientPort={self.address[1]}\n"
            "clientPortAddress=127.0.0.1\n"
            "tickTime=200\n"
            "minSessionTimeout=400\n"
            "maxSessionTimeout=60000\n"
            "maxClientCnxns=0\n"
            "admin.enableServer=false\n"
            f"4lw.commands.whitelist=*\n{more}\n"
        )
        command = [JAVA, "-Xmx256m", "-cp", str(ZOOKEEPER_JAR)]
        if extended_types:
            command += ["-Dzookeeper.extendedTypesEnabled=true"]
        command += ["org.apache.zookeeper.server.ZooKeeperServerMain", str(settings)]
        self.begin(command, directory / "zookeeper.log")

    def answers(self) -> bool:
        """Return whether the server accepts sessions."""
        try:
            # A starting server may lose the first request for a session: ask again soon.
            with self.client(timeout=1.0):
                return True
        except (OSError, KazooTimeoutError):
            return False

    @contextmanager
    def client(self, timeout: float = 30.0) -> Iterator[KazooClient]:
        """Yield a connected client with a new session, and close the session afterwards."""
        client = KazooClient(text(self.address), timeout=timeout)
        client.start(timeout=TIMEOUT)
        try:
            yield client
        finally:
            client.stop()
            client.close()
