"""ACL rules that Consul rejects are rejected, but remain readable if they are already stored."""

from __future__ import annotations

from collections.abc import Iterator
from uuid import uuid4

import pytest

from shoal.consul.testing import server
from shoal.runtime.servers.consul.rules.policies import BadRules, read_rules, translate
from shoal.runtime.servers.consul.state import policies, tokens
from shoal.runtime.servers.consul.state.access import READ
from tests.runtime.consul.replica import State
from tests.support.consul.settings import settings
from tests.support.consul.tokens import MASTER, Ask, asker


@pytest.fixture(scope="module")
def ask() -> Iterator[Ask]:
    secrets = {"master": MASTER, "agent": MASTER}
    with server(acl_enabled=True, acl_default_policy="deny", acl_tokens=secrets) as started:
        yield asker(started)


#: Rules, and what Consul 1.7.3 says of them.
REFUSED = {
    'agent = "read"': "At 1:9: unknown slice type: *ast.LiteralType",
    'key "a" { policy = "read" }\n key_prefix = 5': "At 2:15: unknown slice type: *ast.LiteralType",
    '{"node": "read"}': "At -: unknown slice type: *ast.LiteralType",
    'node = ["x"]': "At 1:9: root.node[0]: not an object type for struct (*ast.LiteralType)",
}


@pytest.mark.parametrize("rules", REFUSED)
def test_rules_that_would_grant_nothing_are_refused(ask: Ask, rules: str) -> None:
    policy = {"Name": "empty", "Rules": rules}
    fault = f"Failed to parse ACL rules: {REFUSED[rules]}"
    for path in ("/v1/acl/policy", f"/v1/acl/policy/{uuid4()}"):
        assert ask("PUT", path, policy) == (500, fault)
        assert ask("PUT", path, policy, "nobody")[0] == 403
    if "_prefix" not in rules:  # which the old language doesn't know
        told = ask("PUT", "/v1/acl/create", policy)
        assert told == (500, f"ACL rule compilation failed: {fault}")


def test_the_intentions_permission_has_a_level(ask: Ask) -> None:
    rules = 'service "a" { policy = "read" intentions = "fish" }'
    status, told = ask("PUT", "/v1/acl/policy", {"Name": "empty", "Rules": rules})

    rule = 'Name:"a", Policy:"read", Intentions:"fish", EnterpriseRule:acl.EnterpriseRule{}'
    assert status == 500
    assert told == f"Invalid service intentions policy: &acl.ServiceRule{{{rule}}}"


def test_a_stored_policy_that_grants_nothing_can_be_read_and_used() -> None:
    state, secret = State(), str(uuid4())
    state.write(tokens.establish, settings(), None)
    state.token = settings()["Secret"]
    policy = {"ID": str(uuid4()), "Name": "old", "Description": "", "Datacenters": None}
    rules = 'agent = "read"\nnode "a" { policy = "read" }'
    state.write(policies.put_policy, policy | {"Rules": rules}, True)
    token = {"AccessorID": str(uuid4()), "SecretID": secret, "Policies": [{"Name": "old"}]}
    state.write(tokens.create, token, 0)

    assert state.read(policies.policy, "", "old").value["Rules"] == rules
    access = state.replica.access(secret, 0.0)
    assert access.allows("node", "a", READ)
    assert not access.allows("agent", "a", READ)


HIDDEN_RULE = 'node "a" { policy = "read" }\r# closed\rnode "a" { policy = "deny" }\r'


@pytest.mark.parametrize(
    ("rules", "cause"),
    [
        (HIDDEN_RULE, "ends with CR"),
        ('node "a" { // why\rpolicy = "read" }', "ends with CR"),
        ('\ufeffoperator = "read"', "byte-order mark"),
    ],
)
def test_new_rules_that_would_be_misread_are_refused(ask: Ask, rules: str, cause: str) -> None:
    for path in ("/v1/acl/policy", f"/v1/acl/policy/{uuid4()}", "/v1/acl/create"):
        status, message = ask("PUT", path, {"Name": "saved", "Rules": rules})
        assert status == 500
        assert cause in message
    with pytest.raises(BadRules, match=cause):
        translate(rules)


@pytest.mark.parametrize("rules", ['# a\r\nacl = "read"\r\n', 'acl = "read"\r# last\r'])
def test_a_cr_that_hides_nothing_is_accepted(rules: str) -> None:
    assert len(read_rules(rules, is_new=True)) == 1


def test_logged_rules_are_parsed_as_in_earlier_releases() -> None:
    assert [rule.level for rule in read_rules(HIDDEN_RULE)] == [READ]
    with pytest.raises(BadRules, match="a name is missing"):
        read_rules('\ufeffoperator = "read"')
