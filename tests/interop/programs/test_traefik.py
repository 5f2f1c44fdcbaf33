"""Traefik routes requests to services in `shoal consul`, using a token with read permission."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest

from shoal.consul import testing
from tests.interop.agents import until
from tests.interop.programs.running import answers, ask, conda_forge, find, started
from tests.support.consul.tokens import MASTER, asker, token
from tests.support.ports import free_port

pytestmark = pytest.mark.interop


def test_a_route_appears_with_its_service_and_goes_with_it(tmp_path: Path) -> None:
    traefik = find("traefik", conda_forge("traefik"))
    entry, backend = free_port(), free_port()
    (tmp_path / "page").write_text("hello")
    serve = [sys.executable, "-m", "http.server", "-b", "127.0.0.1", str(backend)]
    access: dict[str, Any] = {"acl_enabled": True, "acl_default_policy": "deny"}
    with testing.server(**access, acl_tokens={"master": MASTER, "agent": MASTER}) as consul:
        kinds = ("node", "service")
        rules = " ".join(f'{kind}_prefix "" {{ policy = "read" }}' for kind in kinds)
        _, secret = token(asker(consul), rules)
        headers = {"X-Consul-Token": MASTER}
        command = [
            traefik,
            "--global.checknewversion=false",
            "--global.sendanonymoususage=false",
            f"--entrypoints.web.address=127.0.0.1:{entry}",
            f"--providers.consulcatalog.endpoint.address=127.0.0.1:{consul.port}",
            f"--providers.consulcatalog.endpoint.token={secret}",
            "--providers.consulcatalog.watch=true",
            "--providers.consulcatalog.exposedbydefault=false",
        ]
        with started(command, tmp_path), started(serve, tmp_path):
            page = f"http://127.0.0.1:{entry}/page"
            rule = "traefik.http.routers.web.rule=PathPrefix(`/page`)"
            service = {
                "Name": "web",
                "Address": "127.0.0.1",
                "Port": backend,
                "Tags": ["traefik.enable=true", rule],
            }
            ask(f"{consul.url}/v1/agent/service/register", "PUT", service, headers)

            until(lambda: answers(page))
            assert ask(page) == b"hello"

            ask(f"{consul.url}/v1/agent/service/deregister/web", "PUT", None, headers)
            until(lambda: not answers(page))
