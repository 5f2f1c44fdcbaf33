"""A ZooKeeper-compatible server in a test ensemble."""

from __future__ import annotations

from shoal.runtime.servers.common.hosting import LOOPBACK, HostedFrontend
from shoal.runtime.servers.zookeeper.serving import Server
from shoal.runtime.servers.zookeeper.settings import make_settings


class Hosted(HostedFrontend):
    peer_ports = 2
    directory_option = "dataDir"
    cluster_options = ("clientPort", "dynamicConfigFile")

    def make(self) -> Server:
        host, port = self.address
        keys = {
            "dataDir": str(self.directory),
            "clientPortAddress": host,
            "clientPort": str(port),
            "maxClientCnxns": "0",
            "4lw.commands.whitelist": "*",
        }
        for number, (gossip, raft) in enumerate(self.peers, 1):
            keys[f"server.{number}"] = f"{LOOPBACK}:{gossip}:{raft}"
        if self.peers:
            (self.directory / "myid").write_text(str(self.index + 1))
        keys |= {name: str(value) for name, value in self.options.items()}
        return Server(make_settings(keys), self.faults, profile="local")
