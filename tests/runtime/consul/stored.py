"""Records this release's stored data, so that tests of later releases can open it.

`python -m tests.runtime.consul.stored NAME` writes `vectors/NAME.tar.gz`. The archive contains a
server's data directory after a varied workload, a snapshot of the same state, and the server's
responses. Add an archive whenever a new kind of data is stored, and keep the old archives.
"""

from __future__ import annotations

import json
import sys
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from shoal.consul import testing

VECTORS = Path(__file__).resolve().parent / "vectors"

TOKEN = "7c9d8a52-0d5c-4b57-9f3a-0f6f2f1f5a11"

SETTINGS: dict[str, Any] = {
    "acl_enabled": True,
    "acl_default_policy": "deny",
    "acl_tokens": {"master": TOKEN, "agent": TOKEN},
}

EXTERNAL = {"Node": "db-host", "Address": "10.0.0.5"}

#: What is asked before and after. Nothing in it depends on the time, or on the server's own ports.
QUESTIONS = (
    "/v1/kv/?recurse",
    "/v1/kv/gone?recurse",
    "/v1/catalog/datacenters",
    "/v1/catalog/node/db-host",
    "/v1/catalog/services",
    "/v1/health/node/db-host",
    "/v1/health/service/db",
    "/v1/session/node/db-host",
    "/v1/coordinate/node/db-host",
    "/v1/query",
    "/v1/acl/policies",
    "/v1/acl/roles",
    "/v1/acl/tokens",
    "/v1/acl/list",
    "/v1/operator/autopilot/configuration",
)


def ask(url: str, method: str = "GET", body: Any = None) -> Any:
    """Send a request, and return the response body."""
    data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
    request = Request(url, data, {"X-Consul-Token": TOKEN}, method=method)
    try:
        with urlopen(request, timeout=20) as answer:
            found = answer.read()
    except HTTPError as error:
        return [error.code, error.read().decode()]
    return json.loads(found) if found[:1] not in (b"", b"\x1f") else found


def use(url: str) -> None:
    """Run a workload that writes every kind of stored data."""

    def put(path: str, body: Any = None) -> Any:
        answer = ask(url + path, "PUT", body)
        assert not (isinstance(answer, list) and answer and type(answer[0]) is int), (path, answer)
        return answer

    for number in range(5):
        assert put(f"/v1/kv/app/{number}?flags={number}", b"value %d" % number) is True
    assert put("/v1/kv/app/0?cas=0", b"never") is False
    assert put("/v1/kv/gone/a", b"") is True
    assert ask(url + "/v1/kv/gone?recurse", "DELETE") is True
    assert ask(url + "/v1/kv/app/4", "DELETE") is True
    check = {"Node": "db-host", "CheckID": "db-up", "Name": "up", "Status": "passing"}
    service = {"ID": "db-1", "Service": "db", "Tags": ["primary"], "Port": 5432, "Meta": {"v": "1"}}
    put("/v1/catalog/register", EXTERNAL | {"Service": service, "Check": check})
    put("/v1/catalog/register", EXTERNAL | {"Service": {"Service": "old"}})
    put("/v1/catalog/deregister", {"Node": "db-host", "ServiceID": "old"})
    place = {"Vec": [0.5] * 8, "Error": 0.5, "Adjustment": 0.0, "Height": 1e-5}
    put("/v1/coordinate/update", {"Node": "db-host", "Coord": place})
    session = put("/v1/session/create", {"Node": "db-host", "Name": "lock", "NodeChecks": []})["ID"]
    other = put("/v1/session/create", {"Node": "db-host", "TTL": "60s", "NodeChecks": []})["ID"]
    put(f"/v1/session/renew/{other}")
    put(f"/v1/session/destroy/{other}")
    assert put(f"/v1/kv/app/lock?acquire={session}", b"held") is True
    put("/v1/txn", [{"KV": {"Verb": "set", "Key": "txn", "Value": "aGVsbG8="}}])
    query = {"Name": "db", "Service": {"Service": "db", "Failover": {"NearestN": 2}}}
    made = ask(url + "/v1/query", "POST", query)["ID"]
    put(f"/v1/query/{made}", query | {"Token": TOKEN})
    ask(url + "/v1/query/" + ask(url + "/v1/query", "POST", query | {"Name": "x"})["ID"], "DELETE")
    rules = 'key_prefix "app/" { policy = "read" }'
    policy = put("/v1/acl/policy", {"Name": "app", "Rules": rules})["ID"]
    put(
        f"/v1/acl/policy/{policy}",
        {"ID": policy, "Name": "app", "Rules": rules, "Description": "d"},
    )
    role = put("/v1/acl/role", {"Name": "readers", "Policies": [{"ID": policy}]})["ID"]
    token = put("/v1/acl/token", {"Description": "one", "Roles": [{"ID": role}]})["AccessorID"]
    put(f"/v1/acl/token/{token}", {"Description": "two", "Roles": [{"ID": role}]})
    clone = put(f"/v1/acl/token/{token}/clone", {"Description": "three"})["AccessorID"]
    ask(f"{url}/v1/acl/token/{clone}", "DELETE")
    put("/v1/acl/create", {"Name": "old", "Type": "client", "Rules": 'key "" { policy = "read" }'})
    put("/v1/operator/autopilot/configuration", {"CleanupDeadServers": False})


def answers(url: str) -> dict[str, Any]:
    """Return the server's response to each path in `QUESTIONS`."""
    return {question: ask(url + question) for question in QUESTIONS}


def main() -> None:
    """Write the archive."""
    with TemporaryDirectory() as folder:
        directory = Path(folder) / "stored"
        directory.mkdir()
        with testing.server(data_dir=directory / "data", **SETTINGS) as consul:
            use(consul.url)
            told = json.dumps(answers(consul.url), indent=1)
            (directory / "answers.json").write_text(told)
            (directory / "snapshot").write_bytes(ask(f"{consul.url}/v1/snapshot"))
        with tarfile.open(VECTORS / f"{sys.argv[1]}.tar.gz", "w:gz") as archive:
            archive.add(directory, ".")


if __name__ == "__main__":
    main()
