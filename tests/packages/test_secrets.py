"""The `repr` of a public class shows no encryption key, token or password."""

import inspect
import re
import runpy
from base64 import b64encode
from random import Random

import attrs
import pytest

import kvstore as kv
import memberlist
import serfevents
import shoal
from shoal.drivers import GossipDiscovery
from tests.manual import ROOT

pytestmark = pytest.mark.slow
OLD, NEW = b"old-key-" * 4, b"new-key-" * 4
SECRETS = [
    text for key in (OLD, NEW) for text in (key.decode(), key.hex(), b64encode(key).decode())
]

#: Fields whose names suggest a secret, but which hold none.
HARMLESS = {
    "kvstore.commands.SetToken.token",  # a `Token`, which hides its secret
    "memberlist.outputs.KeyChanged.key",  # of the members' key-value state
    "serfevents.outputs.Broadcast.key",  # identifies what the broadcast replaces
    "serfevents.testing.host.Birth.keys",  # a function
    "shoal.server.testing.TemporaryServer.credentials",  # the path of a directory
    # Booleans
    "shoal.runtime.servers.consul.agent.settings.Settings.acl_token_persistence",
    "shoal.runtime.servers.consul.agent.settings.Settings.encrypt_verify_incoming",
    "shoal.runtime.servers.consul.agent.settings.Settings.encrypt_verify_outgoing",
}


def leaks(value):
    return any(secret in repr(value) for secret in SECRETS)


def shown_fields(kind):
    if attrs.has(kind):
        return [field.name for field in attrs.fields(kind) if field.repr is True]
    if issubclass(kind, tuple):
        return getattr(kind, "_fields", ())
    return [name for name, it in getattr(kind, "__dataclass_fields__", {}).items() if it.repr]


def test_no_public_class_shows_a_field_that_is_named_like_a_secret():
    reference, found = runpy.run_path(str(ROOT / "docs/site/reference.py")), set()
    for module in reference["MODULES"]:
        for kind in filter(inspect.isclass, reference["exported"](module).values()):
            is_gossip = kind.__module__.startswith(
                ("memberlist", "serfevents", "shoal.runtime.serf")
            )
            pattern = "secret|passw|token|credential|encrypt" + "|key" * is_gossip
            names = (name for name in shown_fields(kind) if re.search(pattern, name))
            found |= {f"{kind.__module__}.{kind.__name__}.{name}" for name in names}

    assert found == HARMLESS


def test_no_object_shows_the_secret_that_it_was_given():
    keyring, password = memberlist.Keyring([OLD]), OLD.decode()
    objects = [
        keyring,
        kv.SetToken(kv.Token("app", secret=password)),
        shoal.SerfAgent("a", None, rng=Random(1), now=0, keyring=keyring),
        GossipDiscovery(("127.0.0.1", 0), keyring=keyring),
        shoal.Member("a", key=OLD),
        shoal.Node("a", key=OLD),
        shoal.connect("shoal://127.0.0.1", key=OLD),
        shoal.connect(f"etcd://root:{password}@127.0.0.1"),
        shoal.connect(f"postgresql://root:{password}@127.0.0.1/db"),
    ]

    assert [type(each) for each in objects if leaks(each)] == []


def test_no_output_of_a_rotation_shows_a_key():
    agents, outputs = {}, []
    for name in "ab":
        keyring = memberlist.Keyring([OLD])
        agents[name] = shoal.SerfAgent(
            name, None, rng=Random(1), now=0, keyring=keyring, stores_keys=True
        )
    agents["a"].join(["b"], 0)
    for now in (tick / 20 for tick in range(600)):
        if now == 2:
            agents["a"].list_keys(now)
            agents["a"].rotate_keys(NEW, now)
        for agent in agents.values():
            agent.handle_timeout(now)
            while (output := agent.poll()) is not None:
                outputs.append(output)
                if isinstance(output, memberlist.SendMessage):
                    agents[output.name].receive_message(output.data, now)
                elif isinstance(output, shoal.serf.agent.StoreKeys):
                    agent.keys_stored(output.number, now)

    assert agents["b"].keys == (NEW,)
    assert {type(each) for each in outputs if leaks(each)} == set()


def test_no_effect_of_a_key_query_shows_the_key():
    serf = serfevents.SerfEvents("a", None, rng=Random(1), now=0, keys=lambda: [OLD])
    serf.install_key(NEW, 0)
    serf.list_keys(0)
    outputs = list(iter(serf.poll, None))

    assert {serfevents.Broadcast, serfevents.ChangeKeyring} <= set(map(type, outputs))
    assert {type(each) for each in outputs if leaks(each)} == set()
