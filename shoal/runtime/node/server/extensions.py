"""The services that `Server` attaches to a `StoreServer`, in addition to the store."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Protocol

from shoal.metrics import Family
from shoal.runtime.node.server.watches import Reply
from shoal.runtime.node.wire.responses import Answer


class Administrator(Protocol):
    """Runs operator commands; see `AdminService`."""

    async def handle(self, data: bytes) -> Answer: ...

    def close(self) -> None: ...


class Objects(Protocol):
    """Serves the replicated objects; see `ObjectService`."""

    @property
    def problem(self) -> str: ...

    @property
    def status(self) -> str: ...

    def intercept(self, kind: int, data: bytes, reply: Reply) -> tuple[bytes, Reply]: ...

    def flush(self) -> None: ...

    def metrics(self) -> Iterator[Family]: ...

    async def wait_applied(self) -> None: ...

    async def stop(self) -> None: ...

    def close(self) -> None: ...


class NoObjects:
    """The `Objects` of a server whose replica has none, such as `shoal etcd`."""

    problem = status = ""

    def intercept(self, kind: int, data: bytes, reply: Reply) -> tuple[bytes, Reply]:  # noqa: ARG002
        return data, reply

    def flush(self) -> None:
        pass

    def metrics(self) -> Iterator[Family]:
        return iter(())

    async def wait_applied(self) -> None:
        pass

    async def stop(self) -> None:
        pass

    def close(self) -> None:
        pass
