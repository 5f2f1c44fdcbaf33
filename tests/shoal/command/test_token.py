"""`shoal token`, and `$SHOAL_TOKEN` in the other commands."""

import io

import msgpack
import pytest

from raft.statemachine import check_backup
from shoal.drivers.http.server.access import tokens as served
from shoal.drivers.http.wire.tokens import new_secret
from shoal.server.testing import temporary_server
from tests.manual import blocks
from tests.support.http_clients import in_background
from tests.support.token_servers import Teams, secret
from tests.support.waiting import wait_until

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
    create("search", "--write", "search/")
    create("monitor", "--monitor")
    create("dashboard", "--read", "billing/", "--read", "search/")
    assert command("token", "list") == blocks("how-to/teams.md", "text")[0]
    assert "slash" in command("token", "create", "other", "--write", "other", code=2)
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


@pytest.fixture
def teams(monkeypatch):
    with in_background(Teams()) as servers:
        monkeypatch.setenv("SHOAL_AT", servers.address)
        monkeypatch.setenv("SHOAL_TOKEN", secret("admin"))
        yield servers


def row(command, name):
    rows = dict(line.split(None, 1) for line in command("token", "list").splitlines())
    return rows.get(name)


@pytest.mark.usefixtures("teams")
def test_set_replaces_all_rights_and_a_repetition_writes_nothing(command, monkeypatch):
    flags = ["--write=a/", "--read=b/", "--write-name=c", "--monitor", "--read-all"]
    rights = "read b/, write a/, write-name c, read-all, monitor"

    printed = command("token", "set", "billing", *flags)

    assert printed == f"billing: {rights} (before: read config/, write billing/)\n"
    command("token", "set", "search", "--write=a/", "--write=b/")
    with monkeypatch.context() as patch:
        patch.setattr("shoal.remote.http_backend.HttpBackend.write", None)
        command("token", "set", "billing", *flags, "--write-name=c")
        command("token", "set", "search", "--write=b/", "--write=a/")
        command("token", "set", "admin", "--admin")
    monkeypatch.setenv("SHOAL_TOKEN", secret("billing"))
    command("kv", "put", "c", "1")
    assert "denied" in command("kv", "put", "billing/x", "1", code=1)


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["set", "billing"], "pass all that"),
        (["set", "billing", "--write-name="], "needs the name"),
        (["set", "billing", "--read="], "slash"),
        (["create", "new", "--admin", "--monitor"], "no other rights"),
        (["create", "shoal.barred.1"], "reserved"),
        (["create", "", "--monitor"], "accessor"),
        (["create", "new", "--ttl=0"], "positive"),
        (["set", "new", "--monitor", "--secret-file="], "cannot be read"),
    ],
)
def test_a_slip_is_refused_before_the_command_connects(command, words, text):
    assert text in command("token", *words, "--at=http://127.0.0.1:1", code=2)


@pytest.mark.usefixtures("teams")
def test_an_import_writes_nothing_if_its_largest_value_is_denied(command, tmp_path, monkeypatch):
    monkeypatch.setenv("SHOAL_TOKEN", command("token", "create", "t", "--write", "t/").strip())
    (saved := tmp_path / "saved").write_text(
        '[{"key": "t/small", "value": ""}, {"key": "u/larger", "value": "AAAA"}]'
    )

    assert "nothing was imported" in command("kv", "import", saved, "--accept-lower-tokens", code=1)
    command("kv", "get", "t/small", code=1)


@pytest.mark.usefixtures("teams")
def test_set_creates_no_token_by_accident_and_replaces_no_secret(command, tmp_path):
    (file := tmp_path / "secret").write_text(new_secret())

    def declare(name, code):
        return command("token", "set", name, "--monitor", "--secret-file", file, code=code)

    assert "no token 'biling'" in command("token", "set", "biling", "--monitor", code=1)
    assert "with another secret" in declare("billing", 1)
    assert declare("new", 0) == "new: monitor (before: no token)\n"
    assert "another token has this secret" in declare("twin", 1)
    assert (row(command, "billing"), row(command, "twin")) == ("read config/, write billing/", None)


@pytest.mark.usefixtures("teams")
def test_a_secret_is_read_as_editors_and_shells_save_it(command, tmp_path, monkeypatch):
    hush, file = new_secret(), tmp_path / "secret"
    words = "token", "set", "new", "--monitor", "--secret-file"
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(f"{hush}\n".encode())))
    assert "before: no token" in command(*words, "-")

    for encoding in "utf-8", "utf-16-le", "utf-16-be":
        file.write_bytes(f"\ufeff{hush}\r\n".encode(encoding))
        assert "before: monitor" in command(*words, file)


@pytest.mark.parametrize(
    ("form", "encoding", "text"),
    [
        ("\n", "utf-8", "is empty"),
        ("{}", "utf-16-le", "save it as UTF-8"),
        ("{}", "utf-32", "save it as UTF-8"),
        ("{0}\n{0}\n", "utf-8", "only the secret"),
        ("SHOAL_TOKEN={}", "utf-8", "not a secret from"),
        ("{}\xe9", "latin-1", "not a secret from"),
        ("shoal_" + "ab" * 21 + "c", "utf-8", "not a secret from"),
    ],
)
def test_a_wrong_secret_file_is_explained_and_not_quoted(command, tmp_path, form, encoding, text):
    (file := tmp_path / "secret").write_bytes(form.format(hush := new_secret()).encode(encoding))
    words = "token", "set", "new", "--monitor", "--at=http://127.0.0.1:1", "--secret-file"

    printed = command(*words, file, code=2)

    assert text in printed
    assert hush[6:20] not in printed + command(*words, hush, code=2)


@pytest.mark.parametrize("is_exported", [True, False])
def test_one_line_declares_the_first_token_in_any_store(
    command, tmp_path, monkeypatch, is_exported
):
    (file := tmp_path / "secret").write_text(hush := new_secret())
    monkeypatch.setenv("SHOAL_TOKEN", hush if is_exported else "")
    with in_background(Teams(teams={})) as servers:
        words = "token", "set", "admin", "--first", "--secret-file", file, "--at", servers.address

        assert "--admin --first" in command(*words, "--monitor", code=1)
        assert command(*words, "--admin") == "admin: admin (before: no token)\n"
        assert command(*words, "--admin") == "admin: admin (before: admin)\n"

        file.write_text(new_secret())
        assert ("exists" if is_exported else "needs a token") in command(*words, "--admin", code=1)


@pytest.mark.usefixtures("teams")
def test_only_ttl_changes_an_expiry(command):
    command("token", "create", "ci", "--monitor", "--ttl=1000")
    assert "keeps its expiry" in command("token", "set", "ci", "--read-all")
    wait_until(lambda: row(command, "ci").startswith("read-all; expires in 9"))  # an idle store

    command("token", "set", "ci", "--read-all", "--ttl=0.05")

    wait_until(lambda: row(command, "ci") == "read-all; expired")
    assert "renew it with --ttl" in command("token", "set", "ci", "--read-all")


@pytest.mark.usefixtures("teams")
def test_a_server_without_a_clock_in_its_list_leaves_an_expiry_open(command, monkeypatch):
    async def list_tokens(*arguments, real=served.list_tokens):
        return msgpack.packb(msgpack.unpackb(await real(*arguments))[:2])

    monkeypatch.setattr(served, "list_tokens", list_tokens)
    command("token", "create", "ci", "--monitor", "--ttl=1000")

    assert row(command, "ci") == "monitor; it may have expired"
    assert "keeps its expiry" in command("token", "set", "ci", "--read-all")


@pytest.mark.usefixtures("teams")
def test_names_and_prefixes_cannot_control_the_terminal(command):
    name = "a\x1b[2J\nb"
    command("token", "create", name, "--write", f"{name}/")

    printed = [
        command("token", "list"),
        command("token", "set", name, "--write-name", name),
        command("token", "create", name, code=1),
        command("token", "revoke", name) + command("token", "revoke", name, code=1),
    ]

    assert all(r"a\x1b[2J\nb" in it and "\x1b" not in it for it in printed)
