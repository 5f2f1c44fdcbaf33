"""A command advises another address or scheme only if no server has answered."""

import os
import re
from functools import partial
from unittest.mock import AsyncMock

import pytest

import shoal.sync
from memberlist import Keyring
from shoal.command.kv import actions
from shoal.server import serve
from tests.support.guide_service import four_ports
from tests.support.ports import free_place

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


@pytest.fixture
def failure(command, monkeypatch):
    monkeypatch.setattr(actions, "REQUEST_TIMEOUT", 1)
    return partial(command, "kv", "get", "k", code=1)


def test_without_an_answer_it_advises_both(failure):
    assert "etcd://; pass the address" in failure("--at", f"http://{free_place()}")


def test_a_refused_certificate_gets_no_advice(server, failure):
    ca = server.tls[0]

    output = failure("--tls-cert-file", ca, "--tls-key-file", ca.with_suffix(".key"))

    assert "refused this client's certificate" in output
    assert "etcd" not in output
    assert "--at" not in output


def test_a_server_without_a_quorum_gets_no_advice(failure, tmp_path):
    port, keyring = four_ports(), Keyring([os.urandom(32)])
    waiting = serve("a", ("127.0.0.1", port), directory=tmp_path, keyring=keyring, tls=None)
    with shoal.sync.DriverCoordinator(waiting):
        output = failure("--at", f"http://127.0.0.1:{port + 3}")

    assert "no answer within" in output
    assert "etcd" not in output
    assert "--at" not in output


def test_the_default_address_is_explained_with_both_kinds_of_server(failure, monkeypatch):
    monkeypatch.delenv("SHOAL_AT", raising=False)
    monkeypatch.setattr("shoal.Client.start", AsyncMock(side_effect=shoal.Unreachable("no")))
    monkeypatch.setattr("shoal.Client.stop", AsyncMock())

    assert re.search(r"`shoal serve`.*`python -m shoal\.server`.*--at", failure())
    assert "shoal.server" not in failure("--at", "127.0.0.1:1")


def test_the_help_names_the_toolkits_server(command):
    assert "`python -m shoal.server`" in command("--help")
