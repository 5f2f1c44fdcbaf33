"""Vault stores its secrets in `shoal consul`, and survives the loss of the leader.

Vault's token has only the permissions that Vault's documentation requires.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.interop.agents import until
from tests.interop.programs.running import answers, ask
from tests.interop.programs.vault import vault
from tests.runtime.consul.processes import Trio
from tests.support.consul.policies import VAULT
from tests.support.consul.tokens import MASTER

pytestmark = pytest.mark.interop


def test_a_large_secret_outlives_the_death_of_the_leader(tmp_path: Path) -> None:
    limits = {"kv_max_value_size": 3_000_000, "txn_max_req_len": 3_000_000}
    own = {"master": MASTER, "default": MASTER}  # the test has all rights
    control = {"enabled": True, "default_policy": "deny", "tokens": own}
    with Trio(tmp_path, limits=limits, acl=control) as trio:
        leader = trio.leader()
        consul = f"http://127.0.0.1:{trio.ports[leader - 1]}/v1"
        ask(f"{consul}/acl/policy", "PUT", {"Name": "vault", "Rules": VAULT})
        small = ask(f"{consul}/acl/token", "PUT", {"Policies": [{"Name": "vault"}]})["SecretID"]
        storage = f""""consul" {{
          address = "127.0.0.1:{trio.ports[leader - 1]}"
          token = "{small}"
        }}"""
        with vault(storage, tmp_path) as (url, headers):

            def works(**options: Any) -> bool:
                return answers(f"{url}/secret/large", headers=headers, **options)

            secret = {"text": "s" * 900_000}
            until(lambda: works(method="PUT", body=secret))
            until(lambda: bool(ask(f"{consul}/health/service/vault?passing")))

            trio.kill(leader)

            until(works)
            assert ask(f"{url}/secret/large", headers=headers)["data"] == secret
            until(lambda: works(method="PUT", body={"text": "new"}))
