"""`shoal etcd` starts and stops correctly as a systemd service."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.runtime.etcd.client import Client
from tests.support.ports import free_port

pytestmark = pytest.mark.real_time


@pytest.mark.slow
def test_systemd_is_notified_of_readiness_and_sees_a_clean_exit(tmp_path: Path) -> None:
    port = free_port()
    urls = {
        "ETCD_LISTEN_CLIENT_URLS": f"http://127.0.0.1:{port}",
        "ETCD_ADVERTISE_CLIENT_URLS": f"http://127.0.0.1:{port}",
        "ETCD_LISTEN_PEER_URLS": "http://127.0.0.1:0",
        "ETCD_DATA_DIR": str(tmp_path / "data"),
        "NOTIFY_SOCKET": str(tmp_path / "notify"),
    }
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as told:
        told.bind(urls["NOTIFY_SOCKET"])
        told.settimeout(60)
        command = [sys.executable, "-m", "shoal", "etcd"]
        with subprocess.Popen(command, env=os.environ | urls) as process:
            assert told.recv(100) == b"READY=1"
            client = Client(f"127.0.0.1:{port}")
            assert client("KV/Put", key=b"a").header.revision == 2
            client.channel.close()
            process.terminate()

            assert process.wait(30) == 0
