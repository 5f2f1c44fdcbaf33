"""An etcd-compatible server in a test cluster."""

from __future__ import annotations

from shoal.base.net.addresses import format_address
from shoal.runtime.servers.common.hosting import LOOPBACK, HostedFrontend
from shoal.runtime.servers.etcd.serving import Server
from shoal.runtime.servers.etcd.settings import make_settings


class Hosted(HostedFrontend):
    directory_option = "data_dir"
    cluster_options = (
        *("name", "initial_cluster", "listen_peer_urls", "initial_advertise_peer_urls"),
        *("listen_client_urls", "advertise_client_urls"),
    )

    def make(self) -> Server:
        url = f"http://{format_address(self.address)}"
        peers = [f"http://{LOOPBACK}:{port}" for (port,) in self.peers]
        peer_url = peers[self.index] if peers else f"http://{LOOPBACK}:0"
        flags = {
            "data-dir": str(self.directory),
            "listen-client-urls": url,
            "advertise-client-urls": url,
            "listen-peer-urls": peer_url,
            "initial-advertise-peer-urls": peer_url,
        }
        if peers:
            flags["name"] = f"n{self.index + 1}"
            flags["initial-cluster"] = ",".join(f"n{n}={each}" for n, each in enumerate(peers, 1))
        flags |= {name.replace("_", "-"): str(value) for name, value in self.options.items()}
        return Server(make_settings(flags, profile="local"), self.faults)
