"""`NodeSettings`: the arguments that `Node` has in addition to those of `Member`."""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from attrs import field, fields_dict, frozen

import raft
from shoal.base.net.certificates import Certificates, Pair, read_tls
from shoal.base.parsing.arguments import check_count, check_request_timeout
from shoal.runtime.member.options import check_port
from shoal.runtime.node.objects.definition import ServerDefinition, define_all
from shoal.runtime.node.state.limits import Limits
from shoal.runtime.node.wire.framing import clamp_to_frame_size

#: The default timeout of a store request, in seconds.
REQUEST_TIMEOUT: Final = 30.0


def _check_expect(expect: int | None) -> int | None:
    return None if expect is None else check_count("expect", expect, 0)


def _check_consensus(config: raft.Config | None) -> raft.Config:
    if config is not None and not isinstance(config, raft.Config):
        raise TypeError(f"consensus must be a raft.Config, not {type(config).__name__}")
    return clamp_to_frame_size(config)


@frozen(kw_only=True)
class NodeSettings:
    """The validated settings of a node's store, which `shoal.Node` documents.

    A field needs no other declaration than the argument of the same name in the two public classes.
    """

    is_server: bool
    expect: int | None = field(default=None, converter=_check_expect)
    store_port: int = field(default=0, converter=partial(check_port, "store_port"))  # type: ignore[misc]
    advertise_store_port: int = field(
        default=0,
        converter=partial(check_port, "advertise_store_port"),  # type: ignore[misc]
    )
    timeout: float = field(default=REQUEST_TIMEOUT, converter=check_request_timeout)
    consensus: raft.Config = field(default=None, converter=_check_consensus)
    replicated: Mapping[str, ServerDefinition] = field(default=None, converter=define_all)
    quota: int | None = None
    history_size: int | None = None
    tls: Certificates | None = None

    def __attrs_post_init__(self) -> None:
        if self.store_limits != Limits() and not self.is_server:
            raise ValueError(
                "quota and history_size are settings of a server, which has a directory"
            )

    @property
    def store_limits(self) -> Limits:
        return Limits(self.quota, self.history_size)

    @property
    def tls_context(self) -> ssl.SSLContext | None:
        """The current context for inbound connections, if the operator has supplied `tls`."""
        return self.tls.contexts()[0] if isinstance(self.tls, Pair) else None

    @classmethod
    def split(cls, arguments: Mapping[str, Any]) -> tuple[NodeSettings, dict[str, Any]]:
        """Validate the arguments of `Node`; return the settings and the arguments of `Member`."""
        others = dict(arguments)
        own = {name: others.pop(name) for name in fields_dict(cls) if name in others}
        is_server = others.get("directory") is not None
        if own.get("tls") is not None:
            own["tls"] = read_tls(own["tls"], serves=is_server)
        return cls(is_server=is_server, **own), others
