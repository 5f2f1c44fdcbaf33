"""Third-party programs that store their data in etcd work with `shoal etcd`."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import shoal.etcd
from tests.interop.agents import until
from tests.interop.programs.running import (
    answers,
    ask,
    conda_forge,
    find,
    started,
)
from tests.interop.programs.vault import vault
from tests.runtime.etcd.client import Client
from tests.support.ports import free_port

pytestmark = pytest.mark.interop


@pytest.fixture
def etcd() -> Iterator[shoal.etcd.RunningServer]:
    with shoal.etcd.server() as server:
        yield server


def test_traefik_follows_the_routes_in_its_keys(
    etcd: shoal.etcd.RunningServer, tmp_path: Path
) -> None:
    traefik = find("traefik", conda_forge("traefik"))
    entry, backend = free_port(), free_port()
    (tmp_path / "page").write_text("hello")
    serve = [sys.executable, "-m", "http.server", "-b", "127.0.0.1", str(backend)]
    command = [
        traefik,
        "--global.checknewversion=false",
        "--global.sendanonymoususage=false",
        f"--entrypoints.web.address=127.0.0.1:{entry}",
        "--providers.etcd=true",
        f"--providers.etcd.endpoints={etcd}",
    ]
    client = Client(etcd)
    route = {
        "services/page/loadbalancer/servers/0/url": f"http://127.0.0.1:{backend}",
        "routers/page/service": "page",
        "routers/page/rule": "PathPrefix(`/page`)",
    }
    with started(command, tmp_path), started(serve, tmp_path):
        for key, value in route.items():
            client("KV/Put", key=f"traefik/http/{key}".encode(), value=value.encode())
        page = f"http://127.0.0.1:{entry}/page"

        until(lambda: answers(page))
        assert ask(page) == b"hello"

        client("KV/DeleteRange", key=b"traefik/http/routers/", range_end=b"traefik/http/routers0")
        until(lambda: not answers(page))


def test_vault_stores_its_secrets_and_elects_a_leader_with_a_lock(
    etcd: shoal.etcd.RunningServer, tmp_path: Path
) -> None:
    storage = f""""etcd" {{
      address = "{etcd.url}"
      etcd_api = "v3"
      ha_enabled = "true"
    }}"""
    with vault(storage, tmp_path) as (url, headers):
        secret = {"text": "s" * 900_000}
        until(lambda: answers(f"{url}/secret/a", method="PUT", body=secret, headers=headers))

        assert ask(f"{url}/secret/a", headers=headers)["data"] == secret
        assert ask(f"{url}/sys/leader", headers=headers)["is_self"]
