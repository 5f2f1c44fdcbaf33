"""`NodeApplication`: the hooks of a program that embeds a node, such as `shoal etcd`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from memberlist import Keyring
from raft.discovery.roster import Roster
from shoal.base.net.certificates import Certificates, KeyCertificates
from shoal.drivers.asyncio_driver import Driver
from shoal.runtime.member.application import Application
from shoal.runtime.node.cluster.machine import NodeMachine
from shoal.runtime.node.objects.replica import ObjectReplica
from shoal.runtime.node.server.gateway import GatewayDriver
from shoal.runtime.node.state.replica import Replica
from shoal.runtime.node.wire.responses import Answer, Refused

# ruff: noqa: ARG002 - the arguments are for subclasses


class NodeApplication(Application):
    """The hooks that a `NodeCore` calls, on its event loop. The defaults are those of `Node`.

    Attributes:
        replica: The class that holds a server's copy of the replicated state.
        roster: Returns the role that the operator has assigned to a server; None to choose the
            voters automatically.
        majority_after: Seconds after which a majority of `expect` servers may bootstrap a cluster;
            None to wait for all of them.
        follows_replacement: Whether a client may move to an unrelated cluster; see `Affinity`.
    """

    driver_class: type[Driver[Any]] = GatewayDriver
    replica: type[Replica] = ObjectReplica
    roster: Roster | None = None
    majority_after: float | None = None
    follows_replacement = False

    def server_tags(self, port: int) -> Mapping[str, str]:
        """Return extra gossip tags for a server whose store listens on `port`."""
        return {}

    def make_certificates(
        self, tls: Certificates | None, keyring: Keyring | None
    ) -> Certificates | None:
        """Return the certificates for connections to the store; None for plaintext."""
        if tls is not None or keyring is None:
            return tls
        return KeyCertificates(lambda: keyring.keys)

    def on_created(self, machine: NodeMachine) -> None:
        """Set up the state machine of a new start, before any of its outputs is handled."""

    async def on_relay(self, data: bytes) -> Answer:
        """Respond to a `RequestKind.RELAY` request, without raising."""
        return Refused("this node knows no other cluster to forward the request to")
