"""`shoal consul acl` changes what its options name, and nothing else."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from shoal.consul.testing import Server, server
from shoal.runtime.servers.consul.command.client import Client, Target
from tests.support.consul.shell import Shell

pytestmark = pytest.mark.real_time

MASTER = "11111111-2222-3333-4444-555555555555"


@pytest.fixture(scope="module")
def consul() -> Iterator[Server]:
    tokens = {"master": MASTER}
    with server(acl_enabled=True, acl_default_policy="deny", acl_tokens=tokens) as started:
        yield started


class Acl:
    """Runs the subcommands, and returns the record that they print."""

    def __init__(self, shell: Shell) -> None:
        self.shell = shell

    def __call__(self, *words: str) -> Any:
        """Return a record."""
        code, out, err = self.shell("acl", *words[:2], "-format=json", *words[2:])
        assert code == 0, err
        return json.loads(out)

    def names(self, kind: str, id_: str, field: str = "Policies") -> list[str]:
        """Return the names of the policies or identities of a token or role."""
        links = self(kind, "read", f"-id={id_}").get(field) or []
        return [link.get("Name") or link["ServiceName"] for link in links]


@pytest.fixture
def acl(
    consul: Server, capfdbinary: pytest.CaptureFixture[bytes], monkeypatch: pytest.MonkeyPatch
) -> Acl:
    monkeypatch.setenv("CONSUL_HTTP_ADDR", f"{consul.host}:{consul.port}")
    monkeypatch.setenv("CONSUL_HTTP_TOKEN", MASTER)
    found = Acl(Shell(capfdbinary))
    known = {policy["Name"] for policy in found("policy", "list")}
    for name in sorted({"reader", "writer"} - known):
        found("policy", "create", f"-name={name}", "-description=d", '-rules=acl = "read"')
    return found


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "policies", "services"),
    [
        (["-policy-name=reader"], ["reader"], ["web"]),
        (["-policy-name=reader", "-merge-policies"], ["writer", "reader"], ["web"]),
        (["-policy-name=writer", "-merge-policies"], ["writer"], ["web"]),
        (["-service-identity=db"], ["writer"], ["db"]),
        (["-description=new"], ["writer"], ["web"]),
        (["-replace"], [], []),
    ],
)
def test_a_token_update_changes_only_the_given_fields(
    acl: Acl, options: list[str], policies: list[str], services: list[str]
) -> None:
    made = acl("token", "create", "-policy-name=writer", "-service-identity=web")
    token = made["AccessorID"]

    acl("token", "update", f"-id={token}", *options)

    assert acl.names("token", token) == policies
    assert acl.names("token", token, "ServiceIdentities") == services


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "policies", "description"),
    [
        (["-policy-name=reader"], ["writer", "reader"], "d"),
        (["-description=new"], ["writer"], "new"),
        (["-no-merge", "-name=r", "-policy-name=reader"], ["reader"], ""),
    ],
)
def test_an_update_of_a_role_adds_to_it(
    acl: Acl, options: list[str], policies: list[str], description: str
) -> None:
    role = acl("role", "create", "-name=r", "-description=d", "-policy-name=writer")["ID"]

    acl("role", "update", f"-id={role}", *options)

    assert acl.names("role", role) == policies
    assert acl("role", "read", f"-id={role}")["Description"] == description
    assert acl.shell("acl", "role", "delete", f"-id={role}")[0] == 0


def test_a_unique_id_prefix_is_accepted(acl: Acl) -> None:
    policy = next(each["ID"] for each in acl("policy", "list") if each["Name"] == "reader")
    token = acl("token", "create", f"-policy-id={policy[:8]}")

    assert acl.names("token", token["AccessorID"][:8]) == ["reader"]
    assert acl("token", "read", "-id=anonymous")["AccessorID"].endswith("2")
    assert acl("policy", "read", "-id=global-management")["ID"].endswith("1")
    unknown = acl.shell("acl", "token", "read", "-id=x")
    assert unknown == (1, "", "Error determining token ID: No such token ID with prefix: x\n")


def test_old_rules_are_translated_and_their_token_is_upgraded(acl: Acl, consul: Server) -> None:
    old, new = 'key "a" { policy = "read" }', 'key_prefix "a" {\n  policy = "read"\n}\n'
    request = {"Name": "old", "Type": "client", "Rules": old}
    client = Client(Target(address=consul.url, token=MASTER))
    secret = client.put("/v1/acl/create", request)["ID"]
    token = next(each for each in acl("token", "list") if each.get("Legacy"))["AccessorID"]

    assert acl.shell("acl", "translate-rules", old) == (0, new, "")
    assert acl.shell("acl", "translate-rules", "-token-accessor", token[:8]) == (0, new, "")
    assert acl.shell("acl", "translate-rules", "-token-secret", secret) == (0, new, "")
    # It would lose its rules without a policy in their place.
    assert acl.shell("acl", "token", "update", f"-id={token}", "-description=new")[0] == 1
    acl("policy", "create", "-name=old", f"-from-token={token}")
    acl("token", "update", f"-id={token}", "-upgrade-legacy", "-policy-name=old")

    assert acl.names("token", token) == ["old"]
    code, _, error = acl.shell("acl", "token", "update", f"-id={token}", "-upgrade-legacy")
    assert (code, error) == (1, "Can't use -upgrade-legacy on a non-legacy token\n")


@pytest.mark.parametrize(
    ("command", "subject"),
    [
        ("policy create -name=p -rules=", "rules"),
        ("policy create -name=p -from-token=", "-from-token"),
        ("auth-method create -name=m -type=jwt -config=", "-config"),
        (
            (
                "auth-method create -name=m -type=kubernetes -kubernetes-host=h "
                "-kubernetes-service-account-jwt=j -kubernetes-ca-cert="
            ),
            "-kubernetes-ca-cert",
        ),
        ("translate-rules ", "rules"),
        ("translate-rules -token-secret ", "the token"),
    ],
)
def test_the_error_for_an_unreadable_file_names_the_expected_content(
    acl: Acl, command: str, subject: str
) -> None:
    code, _, error = acl.shell("acl", *f"{command}@missing.file".split())

    assert code == 1
    assert error.startswith(f"Error loading {subject} from missing.file: ")
