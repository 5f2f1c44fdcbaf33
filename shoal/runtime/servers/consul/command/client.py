"""The HTTP client of the `shoal consul` commands. Its error messages are modelled on Consul's."""

from __future__ import annotations

import base64
import json
import os
import re
import ssl
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import quote, unquote, urlencode

from shoal.base.platforms import unix_socket
from shoal.runtime.servers.common.tls import GO_VERIFY_FLAGS


class RequestError(Exception):
    """The agent is unreachable, or rejects the request."""


class Target(NamedTuple):
    """The address of an agent, and the settings for its connections.

    Attributes:
        address: `HOST:PORT`, `http[s]://[USER:PASSWORD@]HOST:PORT[/PREFIX]` or `unix:///PATH`.
        token: The secret ID of the ACL token to send; "" for none.
        ca_file: The file with the CA certificate that verifies the agent's certificate.
        cert_file: The path of the client certificate.
        key_file: The path of the client certificate's private key.
        ca_path: A directory of CA certificates.
        verifies: Whether the agent's certificate is verified.
        login: `USER:PASSWORD` for a proxy in front of the agent; "" for none.
        server_name: The server name to expect in the agent's certificate; "" to expect the host in
            `address`.
    """

    address: str = "127.0.0.1:8500"
    token: str = ""
    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""
    ca_path: str = ""
    verifies: bool = True
    login: str = ""
    server_name: str = ""


class Reply:
    """An agent's response.

    Attributes:
        status: The HTTP status code.
        headers: The headers by name.
        body: The body.
    """

    def __init__(self, status: int, headers: Mapping[str, str], body: bytes) -> None:
        self.status = status
        self.headers = headers
        self.body = body

    @property
    def json(self) -> Any:
        """The body decoded from JSON; None if the status code is not 200."""
        return json.loads(self.body) if self.status == 200 else None

    @property
    def index(self) -> int:
        """The `X-Consul-Index` header, to pass to the next blocking query; 0 if missing."""
        return int(self.headers.get("X-Consul-Index", "0"))


class Client:
    """Sends requests to an agent.

    Args:
        target: The agent's address, and the ACL token and TLS settings for the connections.
        options: Query parameters to add to every request, such as `dc`.
    """

    def __init__(self, target: Target, options: Mapping[str, str] | None = None) -> None:
        scheme, _, place = target.address.rpartition("://")
        is_secure = os.environ.get("CONSUL_HTTP_SSL", "").lower() in {"1", "true"}
        self._scheme = scheme.lower() or ("https" if is_secure else "http")
        self._prefix = ""
        if self._scheme == "unix":
            self._host = place
        else:
            login, _, place = place.rpartition("@")
            self._host, slash, prefix = place.partition("/")
            self._prefix = f"{slash}{prefix}".rstrip("/")
            target = target._replace(login=target.login or unquote(login))
        self._target = target
        self._options = dict(options or {})

    def ask(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        options: Mapping[str, str] | None = None,
        *,
        timeout: float | None = 60.0,
        may_lack: bool = False,
    ) -> Reply:
        """Send a request and return the response.

        Args:
            method: The HTTP method.
            path: The path of the endpoint, without percent-encoding.
            body: The body of the request.
            options: The query parameters.
            timeout: The socket timeout in seconds; None waits forever.
            may_lack: Whether to return a 404 response instead of raising an error.

        Raises:
            RequestError: There is no response, or the agent rejects the request.
        """
        with self._send(method, path, body, timeout, options or {}) as response:
            answer = Reply(response.status, dict(response.getheaders()), self._rest(response))
        if answer.status != 200 and not (may_lack and answer.status == 404):
            text = answer.body.decode(errors="replace")
            raise RequestError(f"Unexpected response code: {answer.status} ({text})")
        return answer

    def get(self, path: str, **options: str) -> Any:
        """Send a GET request, and return the decoded response."""
        return self.ask("GET", path, None, options).json

    def put(self, path: str, value: Any = None, **options: str) -> Any:
        """Send a PUT with `value`, if any, as JSON; return the decoded response, if any."""
        body = None if value is None else json.dumps(value).encode()
        answer = self.ask("PUT", path, body, options)
        return answer.json if answer.body.strip() else None

    def lines(self, path: str, **options: str) -> Iterator[str]:
        """Yield the lines of a streaming response as they arrive."""
        with self._send("GET", path, None, None, options) as response:
            if response.status != 200:
                text = response.read().decode(errors="replace")
                raise RequestError(f"Unexpected response code: {response.status} ({text})")
            while line := response.readline():
                yield line.decode(errors="replace").rstrip("\n")

    def url(self, path: str, options: Mapping[str, str]) -> str:
        """Return the URL for a path and query parameters; error messages also show this URL."""
        every = self._options | dict(options)
        query = f"?{urlencode(every, doseq=True)}" if every else ""
        return f"{self._scheme}://{self._host}{self._prefix}{quote(path)}{query}"

    # --- internals

    @contextmanager
    def _send(
        self,
        method: str,
        path: str,
        body: bytes | None,
        timeout: float | None,
        options: Mapping[str, str],
    ) -> Iterator[HTTPResponse]:
        url = self.url(path, options)
        headers = {"X-Consul-Token": self._target.token} if self._target.token else {}
        if self._target.login:
            login = base64.b64encode(self._target.login.encode()).decode()
            headers["Authorization"] = f"Basic {login}"
        connection = self._connection(timeout)
        with closing(connection):
            try:
                target = url.removeprefix(f"{self._scheme}://{self._host}")
                connection.request(method, target, body, headers)
                response = connection.getresponse()
            except (OSError, HTTPException, UnicodeError) as error:
                text = f'{method.capitalize()} "{url}": {self._reason(error)}'
                raise RequestError(text) from error
            with response:
                yield response

    def _reason(self, error: Exception) -> str:
        """Return the reason why a request got no response."""
        if isinstance(error, TimeoutError):
            return "context deadline exceeded (Client.Timeout exceeded while awaiting headers)"
        if isinstance(error, ConnectionRefusedError):
            return f"dial tcp {self._host}: connect: connection refused"
        reason = error.strerror if isinstance(error, OSError) else None
        return f"dial tcp {self._host}: {reason or error}"

    @staticmethod
    def _rest(response: HTTPResponse) -> bytes:
        try:
            return response.read()
        except (OSError, HTTPException) as error:
            raise RequestError(f"unexpected end of the response: {error}") from error

    def _connection(self, timeout: float | None) -> HTTPConnection:
        if self._scheme == "unix":
            return _Local(self._host, timeout)
        if self._scheme not in {"http", "https"}:
            raise RequestError(f"Unknown protocol scheme: {self._scheme}")
        found = _PLACE.fullmatch(self._host)
        if found is None:
            raise RequestError(f"the agent's address must be HOST:PORT, not {self._host!r}")
        host, port = found[1] or found[2] or "127.0.0.1", found[3]
        if self._scheme != "https":
            return HTTPConnection(host, int(port or 80), timeout=timeout)
        target = self._target
        files = [target.ca_file] if target.ca_file else []
        if target.ca_path:
            files += sorted(str(file) for file in Path(target.ca_path).iterdir() if file.is_file())
        context = ssl.create_default_context(cafile=files[0] if files else None)
        context.verify_flags = GO_VERIFY_FLAGS
        for file in files[1:]:
            context.load_verify_locations(file)
        if not target.verifies:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        if target.cert_file:
            context.load_cert_chain(target.cert_file, target.key_file or None)
        name = target.server_name or host
        return _Secure(host, int(port or 443), timeout, context, name)


class _Local(HTTPConnection):
    """A connection to an agent that listens on a Unix socket."""

    def __init__(self, path: str, timeout: float | None) -> None:
        super().__init__("localhost", timeout=timeout)
        self._path = path

    def connect(self) -> None:
        """Connect to the Unix socket."""
        self.sock = unix_socket()
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)


class _Secure(HTTPSConnection):
    """A TLS connection to `host` that expects the server name `name` in the agent's certificate."""

    def __init__(
        self, host: str, port: int, timeout: float | None, context: ssl.SSLContext, name: str
    ) -> None:
        super().__init__(host, port, timeout=timeout, context=context)
        self._tls = context, name

    def connect(self) -> None:
        """Connect, and check the name in the agent's certificate."""
        HTTPConnection.connect(self)
        context, name = self._tls
        self.sock = context.wrap_socket(self.sock, server_hostname=name)


_PLACE: Final = re.compile(r"(?:\[([^\]]+)\]|([^:\[\]]*))(?::(\d+))?")
