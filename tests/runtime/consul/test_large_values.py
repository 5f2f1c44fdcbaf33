"""Large values and upper-case ACL rules are accepted once all servers are upgraded."""

from __future__ import annotations

import json
from base64 import b64encode
from urllib.error import HTTPError
from uuid import uuid4

import pytest

from shoal.consul import testing
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state import keys, policies, tokens
from tests.interop.programs.running import ask
from tests.runtime.consul.replica import State
from tests.support.consul.settings import settings

pytestmark = pytest.mark.real_time

VALUE = b"v" * 900_000


@pytest.mark.slow
def test_values_within_the_limits_are_written_read_and_restored() -> None:
    with testing.server(kv_max_value_size=1_000_000, txn_max_req_len=1_300_000) as consul:
        key, txn = f"{consul.url}/v1/kv/a", f"{consul.url}/v1/txn"
        write = {"KV": {"Verb": "set", "Key": "b", "Value": b64encode(VALUE).decode()}}

        assert ask(key, "PUT", VALUE) is True
        assert ask(txn, "PUT", [write])["Errors"] is None
        snapshot = ask(f"{consul.url}/v1/snapshot")
        ask(f"{consul.url}/v1/kv/?recurse", "DELETE")
        ask(f"{consul.url}/v1/snapshot", "PUT", snapshot)

        assert ask(f"{key}?raw") == ask(f"{consul.url}/v1/kv/b?raw") == VALUE
        for url, body in ((key, b"v" * 1_000_001), (txn, json.dumps([write] * 2).encode())):
            with pytest.raises(HTTPError) as refused:
                ask(url, "PUT", body)
            with refused.value:
                assert refused.value.code == 413


@pytest.mark.parametrize("are_upgraded", [False, True])
def test_large_values_are_accepted_only_after_all_servers_are_upgraded(
    *, are_upgraded: bool
) -> None:
    state = State()
    state.write(tokens.establish, settings(CoverRecords=are_upgraded, Enabled=False), None)
    write = (keys.put, "a", VALUE, 0, None, None, None)

    if are_upgraded:
        assert state.write(*write) is True
    else:
        with pytest.raises(ConsulError, match="the limit is 524288 until all servers are upgraded"):
            state.write(*write)
    assert (state.read(keys.get, "a").value is not None) == are_upgraded


@pytest.mark.parametrize("are_upgraded", [False, True])
def test_upper_case_access_levels_are_accepted_only_after_all_servers_are_upgraded(
    *, are_upgraded: bool
) -> None:
    state = State()
    state.write(tokens.establish, settings(CoverRecords=are_upgraded, Enabled=False), None)
    policy = {"ID": str(uuid4()), "Name": "a", "Description": "", "Datacenters": None}
    write = (policies.put_policy, policy | {"Rules": 'key "a" { policy = "READ" }'}, True)

    if are_upgraded:
        assert state.write(*write)["Name"] == "a"
    else:
        with pytest.raises(ConsulError, match="Invalid key policy"):
            state.write(*write)
