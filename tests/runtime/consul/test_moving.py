"""Migration from HashiCorp's Consul: importing its snapshots and its agents' files."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import msgpack
import pytest

from shoal.consul.testing import Server, server
from shoal.runtime.servers.consul.agent import data_import
from shoal.runtime.servers.consul.agent.local import LocalState
from shoal.runtime.servers.consul.command.main import run
from shoal.runtime.servers.consul.rules.archives import pack, unpack
from shoal.runtime.servers.consul.rules.original_snapshots import read_records
from tests.support.consul.datacenters import ask

pytestmark = pytest.mark.real_time

#: Of Consul 1.7.3: agents and a node without one, a policy, a role, tokens, a query and keys.
SNAPSHOT = Path(__file__).with_name("vectors") / "consul-1.7.3.snap"
MASTER = "11111111-2222-3333-4444-555555555555"
APP = "22222222-2222-3333-4444-555555555555"


@pytest.fixture
def restore(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> Callable[[Server], str]:
    """Restore the snapshot by the command; return what it prints."""

    def restored(consul: Server) -> str:
        monkeypatch.setenv("CONSUL_HTTP_ADDR", f"{consul.host}:{consul.port}")
        monkeypatch.setenv("CONSUL_HTTP_TOKEN", MASTER)
        assert run(["snapshot", "restore", str(SNAPSHOT)]) == 0
        printed = capsys.readouterr()
        assert "not imported" not in printed.err
        return printed.out

    return restored


@pytest.mark.slow
def test_a_snapshot_imports_keys_acls_queries_and_nodes(restore: Callable[[Server], str]) -> None:
    guarded = {"acl_enabled": True, "acl_default_policy": "deny", "acl_tokens": {"master": MASTER}}
    with server(**guarded) as consul:
        first = restore(consul)

        assert first == restore(consul)  # a second time changes nothing
        assert first.splitlines()[2:] == [
            "Imported tokens: 3",
            "Imported queries: 1",
            "Imported nodes: 2",
            "Imported keys: 3",
        ]
        keys = ask(consul, "GET", f"/v1/kv/?recurse&token={APP}")
        assert [(each["Key"], each["Flags"], each["Value"]) for each in keys] == [
            ("app/colour", 0, "Ymx1ZQ=="),
            ("app/empty", 0, None),
            ("app/ümlaut", 7, "eA=="),
        ]
        with pytest.raises(HTTPError, match="403"):
            urlopen(f"{consul.url}/v1/acl/tokens?token={APP}")
        (printer,) = ask(consul, "GET", f"/v1/health/service/print?token={MASTER}")
        assert (printer["Node"]["Address"], printer["Checks"][0]["Status"]) == (
            "10.0.0.9",
            "passing",
        )


@pytest.mark.slow
def test_the_other_records_are_imported_when_acls_are_disabled(
    restore: Callable[[Server], str],
) -> None:
    with server() as consul:
        assert restore(consul).splitlines()[0].endswith("ACLs are disabled in this cluster")
        assert len(ask(consul, "GET", "/v1/kv/?keys")) == 3


@pytest.mark.slow
def test_a_restore_warns_about_records_that_are_not_imported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    meta, state = unpack(SNAPSHOT.read_bytes())
    # The type bytes are the ones that Consul 1.7.3 writes.
    for type_ in (27, 25, 25, 12, 22):
        state += bytes([type_]) + msgpack.packb({})
    state += bytes([9]) + msgpack.packb({"MaxTrailingLogs": 77, "MinQuorum": 0})
    file = tmp_path / "old.snap"
    file.write_bytes(pack(meta | {"Size": len(state)}, state))

    with server() as consul:
        assert run(["snapshot", "restore", f"-http-addr={consul.url}", str(file)]) == 0

    assert [line for line in capsys.readouterr().err.splitlines() if "not imported" in line] == [
        "Warning: auth methods are not imported (1 in the snapshot)",
        "Warning: binding rules are not imported (2 in the snapshot)",
        "Warning: intentions are not imported (1 in the snapshot)",
        "Warning: config entries are not imported (1 in the snapshot)",
        "Warning: the autopilot setting MaxTrailingLogs is not imported (77 in the snapshot)",
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("changes", "summary", "stored"),
    [
        ({"Name": "", "Session": APP}, "1 (1 unnamed queries bound to sessions skipped)", 1),
        ({"Name": "", "Template": {"Type": "name_prefix_match"}}, "2", 2),
        ({"Template": {"Type": "name_prefix_match"}}, "2", 2),
    ],
    ids=["unnamed query", "unnamed template", "template with the name of a query"],
)
def test_the_import_of_prepared_queries_can_be_repeated(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    changes: dict[str, object],
    summary: str,
    stored: int,
) -> None:
    meta, state = unpack(SNAPSHOT.read_bytes())
    (query,) = read_records(state)["queries"]
    state += bytes([7]) + msgpack.packb(query | changes)
    file = tmp_path / "old.snap"
    file.write_bytes(pack(meta | {"Size": len(state)}, state))

    with server() as consul:
        for _ in range(2):
            assert run(["snapshot", "restore", f"-http-addr={consul.url}", str(file)]) == 0
            assert f"Imported queries: {summary}" in capsys.readouterr().out.splitlines()
            assert len(ask(consul, "GET", "/v1/query")) == stored


def saved(folder: Path, name: str, content: object) -> None:
    """Write a file as Consul does."""
    folder.mkdir(parents=True, exist_ok=True)
    (folder / name).write_text(json.dumps(content))


def test_an_agent_imports_registrations_from_hashicorp_consul(tmp_path: Path) -> None:
    service = {"ID": "web1", "Service": "web", "Tags": ["a"], "Port": 80, "Meta": None, "Proxy": {}}
    saved(tmp_path / "services", "e694", {"Token": "t", "Service": service, "Source": "remote"})
    for id_, kind in (("ttl", {"TTL": 10**12}), ("disk", {"ScriptArgs": ["true"], "Interval": 1})):
        record = {
            "CheckID": id_,
            "Name": id_,
            "Notes": "",
            "ServiceID": "web1",
            "Status": "passing",
        }
        saved(tmp_path / "checks", id_, {"Check": record, "ChkType": {"HTTP": "", **kind}})
    state = {"CheckID": "ttl", "Status": "passing", "Output": "well", "Expires": time.time() + 60}
    saved(tmp_path / "checks" / "state", "ttl", state)

    local, again = LocalState("n", lambda: None), LocalState("n", lambda: None)
    data_import.import_registrations(tmp_path, local, allow_scripts=False)
    data_import.import_registrations(tmp_path, again, allow_scripts=False)

    assert (local.services["web1"].record["Port"], local.services["web1"].token) == (80, "t")
    assert [(check.id, check.record["Status"]) for check in local.checks.values()] == [
        ("ttl", "passing")
    ]
    assert not again.services
