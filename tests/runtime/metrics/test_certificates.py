"""The compatible servers export the expiry times of their certificates."""

import re
import time
from pathlib import Path
from urllib.request import urlopen

import pytest

import shoal.consul.testing
import shoal.etcd
import shoal.zookeeper
from tests.support.certificates import Authority
from tests.support.ports import free_port

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def days_left(url):
    with urlopen(url, timeout=30) as page:
        found = re.findall(
            r'expiry_timestamp_seconds{certificate="(\w+)"} (.+)', page.read().decode()
        )
    return {name: round((float(at) - time.time()) / 86400) for name, at in found}


@pytest.mark.parametrize("version", ["TLS1.2", "TLS1.3"])
def test_etcd(tmp_path, version):
    authority, url = Authority(tmp_path), f"http://127.0.0.1:{free_port()}"
    peer, peer_url = authority.issue("peer", days=7), f"https://127.0.0.1:{free_port()}"
    with shoal.etcd.server(
        listen_client_urls="https://127.0.0.1:0",
        advertise_client_urls="https://127.0.0.1:0",
        listen_metrics_urls=url,
        tls_max_version=version,
        trusted_ca_file=authority.file,
        **authority.issue("server", days=5),
        listen_peer_urls=peer_url,
        initial_advertise_peer_urls=peer_url,
        peer_trusted_ca_file=authority.file,
        **{f"peer_{name}": file for name, file in peer.items()},
    ):
        expected = {"own": 7, "ca": 1, "client_port": 5, "client_port_ca": 1}
        assert days_left(f"{url}/metrics") == expected
        authority.issue("server", days=9)
        assert days_left(f"{url}/metrics") == expected | {"client_port": 9}


def test_zookeeper(tmp_path):
    authority, port = Authority(tmp_path), free_port()
    both = b"".join(Path(file).read_bytes() for file in authority.issue("server", days=5).values())
    provider = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider"
    settings = {
        "secureClientPort": free_port(),
        "ssl.keyStore.location": authority.write("server.pem", both),
        "ssl.trustStore.location": authority.file,
        "metricsProvider.className": provider,
        "metricsProvider.httpHost": "127.0.0.1",
        "metricsProvider.httpPort": port,
    }
    with shoal.zookeeper.server(**settings):
        found = days_left(f"http://127.0.0.1:{port}/metrics")

    assert found == {"client_port": 5, "client_port_ca": 1}


@pytest.mark.parametrize("has_files", [True, False])
def test_consul(tmp_path, has_files):
    authority = Authority(tmp_path)
    files = {"ca_file": authority.file, **authority.issue("server", days=5)}
    tls = {"https_port": 0, **{name: Path(file) for name, file in files.items()}}
    with shoal.consul.testing.server(
        prometheus_retention_time=60.0, encrypt="A" * 22 + "==", **(tls if has_files else {})
    ) as consul:
        found = days_left(f"{consul.url}/v1/agent/metrics?format=prometheus")

    expected = {"own": 5, "ca": 1, "client_port": 5, "client_port_ca": 1}
    assert found == (expected if has_files else {})
