"""A low-level `grpcio` client, for protocol details that etcd's client libraries hide."""

from __future__ import annotations

from typing import Any

import grpc

from shoal.runtime.servers.etcd.messages import pb

_CLASSES = {"Compact": "Compaction", "Observe": "Leader"}
_AUTH = ("Authenticate", "AuthEnable", "AuthDisable", "AuthStatus")


def _class(service: str, name: str, kind: str) -> Any:
    prefix = "Auth" if service == "Auth" and name not in _AUTH else ""
    return getattr(pb, prefix + _CLASSES.get(name, name) + kind)


class Client:
    """Calls methods by their names: `client("KV/Put", key=b"a")`."""

    def __init__(
        self, target: object, *, waits: bool = False, timeout: float = 20, **metadata: str
    ) -> None:
        self.waits = waits
        self.timeout = timeout
        sizes = [("grpc.max_receive_message_length", -1)]  # as clients written in Go have it
        self.channel = grpc.insecure_channel(str(target), sizes)
        self.metadata = tuple(metadata.items())

    def __call__(self, method: str, **fields: Any) -> Any:
        service, name = method.split("/")
        call = self.channel.unary_unary(
            self.path(method),
            request_serializer=_class(service, name, "Request").SerializeToString,
            response_deserializer=_class(service, name, "Response").FromString,
        )
        request = _class(service, name, "Request")(**fields)
        return call(
            request, timeout=self.timeout, metadata=self.metadata, wait_for_ready=self.waits
        )

    def stream(self, method: str, requests: Any) -> Any:
        """Call a method that gets a stream of requests, and returns one."""
        service, name = method.split("/")
        call = self.channel.stream_stream(
            self.path(method),
            request_serializer=_class(service, name, "Request").SerializeToString,
            response_deserializer=_class(service, name, "Response").FromString,
        )
        return call(
            iter(requests), timeout=self.timeout, metadata=self.metadata, wait_for_ready=self.waits
        )

    @staticmethod
    def path(method: str) -> str:
        """Return the method's full path."""
        packages = {"Lock": "v3lockpb", "Election": "v3electionpb"}
        return f"/{packages.get(method.split('/', maxsplit=1)[0], 'etcdserverpb')}.{method}"
