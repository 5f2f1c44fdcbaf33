"""The reference model agrees with the store in the rare cases of level 5."""

import pytest

import kvstore as kv
from kvstore.acl.credentials import credential_for
from kvstore.config import HISTORY_BYTES
from kvstore.testing import NaiveStore
from tests.kvstore.comparing import plain_applied

TEAM, OTHER, READER, ADMIN = (credential_for(it, it) for it in ("team", "other", "reader", "admin"))
WRITES = kv.parse_rules('key_prefix "a/" { policy = "write" }')
TTL = kv.seconds(10)

# Each command has its actor, and whether it succeeds at level 5.
LOG = [
    (kv.SetToken(kv.Token("team", "team", rules=WRITES)), None, True),
    (kv.SetToken(kv.Token("other", "other", rules=WRITES)), None, True),
    (kv.SetToken(kv.Token("reader", "reader")), None, True),
    (kv.Reconfigure(acl=kv.AclMode.DENY), None, False),
    (kv.SetToken(kv.Token("admin", "admin", management=True), ttl=TTL), None, True),
    (kv.SetToken(kv.Token("twin", kv.hash_secret("team"))), None, False),
    (kv.SetToken(kv.Token("late", expires=10**12)), None, False),
    (kv.Noop(), credential_for("team", "wrong"), False),
    (kv.SessionOpen("s", TTL), READER, False),
    (kv.SessionOpen("s"), TEAM, False),
    (kv.SessionOpen("s", TTL, bindings=("node:n",)), TEAM, False),
    (kv.SessionOpen("restored:s", TTL), TEAM, False),
    (kv.SessionOpen("s", TTL), TEAM, True),
    (kv.SessionOpen("free"), ADMIN, True),
    (kv.SessionRenew(("s",)), TEAM, True),
    (kv.Put("a/x", owner="s"), OTHER, False),
    (kv.Create("b/", sequence="counter"), TEAM, False),
    (kv.Count(start="b", end="b"), TEAM, True),
    (kv.Range("b/"), TEAM, False),
    (kv.Reconfigure(soft_quotas=True, history_bytes=HISTORY_BYTES), ADMIN, True),
    (kv.Reconfigure(history_changes=None), ADMIN, True),
    (kv.Reconfigure(history_changes=100), ADMIN, True),
    (kv.Reconfigure(session_ttl_max=kv.Milliseconds(1)), ADMIN, False),
    (kv.Put("a/jobs/1"), TEAM, True),
    (kv.Put("a/plain"), TEAM, True),
    (kv.SetQuota("a/", 1), ADMIN, True),
    (kv.Put("a/x", owner="s"), TEAM, False),
    (kv.ClaimFirst("a/jobs/", "a/claims/", "s"), TEAM, True),
    (kv.Put("a/plain", b"more", owner="s"), TEAM, True),
    (kv.Lock("a/lock", "s"), TEAM, True),
    (kv.DropToken("admin"), ADMIN, False),
    (kv.SetToken(kv.Token("root", management=True)), ADMIN, True),
    (kv.Reconfigure(acl=kv.AclMode.DENY), ADMIN, True),
    (kv.Configure(kv.Config(feature_level=5)), ADMIN, False),
    (kv.DropToken("admin"), "root", True),
    (kv.DropToken("root"), "root", False),
]


@pytest.mark.parametrize("level", [4, 5])
def test_the_model_and_the_store_agree(level):
    config = kv.Config(feature_level=level)
    store, model = kv.Store(config), NaiveStore(config)
    for command, actor, succeeds in LOG:
        ours, theirs = (each.apply(command, now=0, actor=actor) for each in (store, model))

        assert plain_applied(ours) == plain_applied(theirs), command
        assert store.config == model.config
        assert level == 4 or ours.ok is succeeds, command
