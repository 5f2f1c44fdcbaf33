"""`shoal token`, and `$SHOAL_TOKEN` in the other commands."""

import pytest

from raft.statemachine import check_backup
from shoal.server.testing import temporary_server
from tests.manual import blocks
from tests.support.http_clients import in_background
from tests.support.token_servers import Teams, secret

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


@pytest.fixture
def running():
    with temporary_server() as server:
        yield server


@pytest.mark.usefixtures("server")
def test_each_command_has_the_rights_of_its_token(command, monkeypatch, tmp_path):
    def create(*words):
        return command("token", "create", *words).strip()

    assert "--admin --first" in command("token", "create", "admin", "--admin", code=1)
    admin = create("admin", "--admin", "--first")
    assert "$SHOAL_TOKEN" in command("kv", "get", "billing/x", code=1)
    assert "$SHOAL_TOKEN" in command("store", "status", code=1)

    monkeypatch.setenv("SHOAL_TOKEN", admin)
    billing = create("billing", "--write", "billing/", "--read", "config/")
    create("dashboard", "--read", "billing/", "--read", "search/")
    assert [command("token", "list")] == blocks("how-to/teams.md", "text")
    assert "slash" in command("token", "create", "search", "--write", "search", code=2)
    assert "leader" in command("store", "status")
    command("store", "backup", tmp_path / "backup")
    check_backup((tmp_path / "backup").read_bytes())

    monkeypatch.setenv("SHOAL_TOKEN", billing)
    command("kv", "put", "billing/x", "1")
    command("queue", "put", "billing/mail", "job")
    assert "denied" in command("kv", "put", "search/x", "1", code=1)
    assert "denied" in command("kv", "holders", code=1)
    assert "`operator` read" in command("store", "status", code=1)
    assert "`acl` write" in command("store", "backup", tmp_path / "other", code=1)
    assert "`acl` write" in command("token", "list", code=1)

    monkeypatch.setenv("SHOAL_TOKEN", admin)
    for slip in [billing], [f"{billing}\r"], [billing[:-1]], ["billing", billing]:
        assert billing[:-1] not in command("token", "revoke", *slip, code=2)
    assert command("token", "revoke", "billing") == ""
    assert "no token 'billing'" in command("token", "revoke", "billing", code=1)


def test_a_port_that_still_trusts_everyone_causes_a_warning(command, monkeypatch):
    monkeypatch.setenv("SHOAL_TOKEN", secret("admin"))
    with in_background(Teams(require_token=False)) as servers:
        assert "without a token all rights" in command("token", "list", "--at", servers.address)


def test_only_https_has_tokens(command):
    assert "need an https:// URL" in command("token", "list", "--at", "a:1", code=2)
