"""The rules of feature level 5 that concern every actor, and what level 4 does instead."""

import attrs
import msgpack
import pytest

import kvstore as kv
from kvstore.codec.packing import pack_list
from kvstore.config import HISTORY_BYTES
from raft.statemachine import Extended, for_extension
from tests.kvstore.replicas import Driven, at_level

DAY = kv.seconds(86_400)
ROOT = kv.SetToken(kv.Token("root", management=True))
DENY = kv.Configure(kv.Config(acl=kv.AclMode.DENY))
ADMINISTERS = kv.parse_rules('acl = "write"')


def encoded(kind, *fields):
    return msgpack.packb((1, kind, None, None, *fields))


@pytest.mark.parametrize("level", [3, 6, True, "5"])
def test_a_replica_takes_only_a_level_that_it_has(level):
    with pytest.raises(ValueError, match="feature_level must be from 4 to 5"):
        kv.Replica(feature_level=level)


@pytest.mark.parametrize(
    ("data", "kind"),
    [
        (kv.encode_command(kv.Reconfigure(depth_max=2)), 51),
        (kv.encode_command(kv.SetToken(kv.Token("a"), ttl=DAY)), 45),
        (encoded(45, msgpack.unpackb(kv.encode_command(ROOT))[4], None), 45),
    ],
)
def test_level_4_refuses_the_additions_as_a_release_without_them_does(data, kind):
    replica = Driven()
    refusal = kv.Unsupported(f"command {kind}", "this release cannot read it")

    assert replica.write(data) == refusal
    with replica._during_entry(2, 0.0):
        assert kv.decode_result(replica.query(data)) == refusal


# --- settings


def test_two_changes_of_different_settings_both_last():
    replica = at_level(5)
    before = replica.store.config

    assert replica.write(kv.Reconfigure(value_size_max=9)).old == before
    assert replica.write(kv.Reconfigure(history_age=DAY, lock_delay_max=0, soft_quotas=True))

    wanted = {"value_size_max": 9, "history_age": DAY, "lock_delay_max": 0, "soft_quotas": True}
    assert replica.store.config == attrs.evolve(before, **wanted)


@pytest.mark.parametrize(
    ("settings", "error"),
    [
        ({"acl": True}, TypeError),
        ({"size": 1}, TypeError),
        ({"history_age": 5}, TypeError),
        ({"feature_level": 5}, TypeError),
        ({"changes": {"depth_max": 2}}, TypeError),
        ({"depth_max": 0}, ValueError),
    ],
)
def test_a_wrong_setting_raises_before_it_is_sent(settings, error):
    with pytest.raises(error):
        kv.Reconfigure(**settings)


@pytest.mark.parametrize(
    "change",
    [
        ("acl", True),
        ("acl", 7),
        ("size", 1),
        ("history_age", "1"),
        ("history_age", True),
        ("feature_level", 6),
        ("session_ttl_max", 1),
    ],
)
def test_a_wrong_setting_in_the_log_changes_no_other(change):
    replica = at_level(5)
    before, command = replica.store.config, kv.Reconfigure((("depth_max", 2), change))

    assert replica.write(command).code == replica.read(command).code == "malformed"
    assert replica.store.config == before


@pytest.mark.parametrize("change", [5, ("depth_max",), (1, 2), ("depth_max", 1.5), ("a", ())])
def test_a_change_of_another_shape_is_neither_written_nor_read(change):
    with pytest.raises(TypeError):
        kv.encode_command(kv.Reconfigure((change,)))
    data = encoded(51, pack_list([change]))
    assert kv.decode_result(at_level(5).query(data)).code == "unsupported"


def test_a_setting_needs_the_operators_permission():
    replica = at_level(5, ROOT, DENY)

    assert replica.write(kv.Reconfigure((("size", 1),))).code == "denied"
    assert replica.write(kv.Reconfigure(acl=kv.AclMode.OFF), actor="root")
    assert replica.write(kv.Put("a"))


def test_a_new_config_keeps_the_limits_and_a_derived_one_can_remove_them():
    replica = at_level(5, kv.Reconfigure(history_bytes=1000, soft_quotas=True, depth_max=2))

    replica.write(kv.Configure(kv.Config(value_size_max=9)))
    config = replica.store.config
    assert config == kv.Config(
        feature_level=5, value_size_max=9, history_bytes=1000, soft_quotas=True
    )

    replica.write(kv.Configure(bare := attrs.evolve(config, history_bytes=None, soft_quotas=False)))
    assert replica.store.config == bare


@pytest.mark.parametrize(("level", "mode"), [(4, kv.AclMode.OFF), (5, kv.AclMode.ALLOW)])
def test_a_new_config_without_an_actor_leaves_access_control_on(level, mode):
    replica = at_level(level, kv.Configure(kv.Config(acl=kv.AclMode.ALLOW)))

    replica.write(kv.Configure(kv.Config(value_size_max=9)))

    assert replica.store.config.acl is mode


# --- the history


def test_the_activation_limits_the_history():
    replica = Driven()
    replica.write(kv.Configure(kv.Config(value_size_max=8 << 20)))
    for number in range(10):
        replica.write(kv.Put("a", bytes([number]) * (8 << 20)))
    assert replica.store.history_size > HISTORY_BYTES

    replica.raise_feature_level(5)
    replica.write(kv.Put("b"))

    assert replica.store.history_size <= replica.store.config.history_bytes == HISTORY_BYTES


@pytest.mark.parametrize(
    ("settings", "size"),
    [
        ({"history_changes": 10_001}, None),
        ({"history_changes": None}, None),
        ({"history_changes": 10_001, "history_bytes": 64 << 20}, 64 << 20),
        ({"history_changes": 100}, HISTORY_BYTES),
    ],
)
def test_a_chosen_history_is_kept_before_and_after_the_activation(settings, size):
    before = at_level(4, kv.Configure(kv.Config(feature_level=4, **settings)))
    before.raise_feature_level(5)
    after = at_level(5, kv.Reconfigure(**settings))

    assert before.store.config == after.store.config
    assert after.store.config.history_bytes == size


@pytest.mark.parametrize(("chosen", "size"), [({}, HISTORY_BYTES), ({"history_bytes": 7}, 7)])
def test_the_limit_returns_with_a_short_history(chosen, size):
    replica = at_level(5, kv.Reconfigure(history_changes=20_000, **chosen))

    assert replica.write(kv.Reconfigure(history_changes=10_000))
    assert replica.store.config.history_bytes == size


def test_a_snapshot_carries_its_level():
    source = at_level(5, kv.Reconfigure(history_bytes=None))
    replica = Driven().install(source)
    replica.raise_feature_level(5)

    assert (replica.feature_level, replica.feature_level_wanted) == (5, 5)
    assert replica.state_digest() == source.state_digest()


# --- administrators


def test_allowing_needs_someone_who_may_change_the_mode():
    reads = kv.SetToken(kv.Token(kv.ANONYMOUS, rules=kv.parse_rules('operator = "read"')))
    allow = kv.Reconfigure(acl=kv.AclMode.ALLOW)

    assert "under `AclMode.ALLOW`" in str(at_level(5, reads).write(allow))
    assert at_level(5).write(allow)
    assert at_level(5, reads, ROOT).write(allow)


def test_denying_needs_an_administrator():
    assert at_level(4).write(DENY)
    for command in DENY, kv.Reconfigure(acl=kv.AclMode.DENY):
        assert "no token could administer" in str(at_level(5).write(command))
        assert at_level(5, ROOT).write(command)


@pytest.mark.parametrize(
    "command",
    [
        kv.DropToken("root"),
        kv.SetToken(kv.Token("root")),
        kv.SetToken(kv.Token("root", management=True, expires=0)),
        kv.DropRole("admins"),
        kv.SetRole(kv.Role("admins")),
        kv.DropPolicy("administer"),
        kv.SetPolicy(kv.Policy("administer")),
    ],
)
def test_the_last_administrator_stays(command):
    setup = (
        kv.SetPolicy(
            kv.Policy("administer", (*ADMINISTERS, *kv.parse_rules('operator = "write"')))
        ),
        kv.SetRole(kv.Role("admins", ("administer",))),
        kv.SetToken(kv.Token("root", roles=("admins",))),
        DENY,
    )
    assert at_level(4, *setup).write(command, actor="root")
    replica = at_level(5, *setup)

    assert "no token could administer" in str(replica.write(command, actor="root"))
    assert replica.write(kv.SetToken(kv.Token("second", rules=ADMINISTERS)), actor="root")
    assert replica.write(command, actor="root")
    assert not replica.write(kv.DropToken("second"), actor="second")


# --- a token's lifetime


def test_a_ttl_gives_a_token_any_lifetime():
    replica = at_level(5, ROOT, DENY)
    token = kv.Token("root", management=True, expires=0)

    assert replica.write(kv.SetToken(token, ttl=kv.seconds(400 * 86_400)), 10.0, "root")
    assert replica.next_deadline() == 10.0 + 400 * 86_400
    assert replica.write(kv.SetToken(token, ttl=kv.Milliseconds(0)), 10.0, "root").field == "ttl"
    with pytest.raises(TypeError, match="seconds"):
        kv.SetToken(token, ttl=3600)


def test_an_expiry_in_unix_time_is_refused():
    command = kv.SetToken(kv.Token("a", expires=1_700_000_000))

    assert at_level(4).write(command)
    assert "not Unix time" in str(at_level(5).write(command))
    assert at_level(5, ROOT, DENY).write(command).code == "denied"


@pytest.mark.parametrize(("ttl_max", "limit"), [(60, DAY), (3 * 86_400, 3 * DAY)])
def test_an_expiry_may_be_a_day_or_a_session_ahead(ttl_max, limit):
    replica = at_level(5, kv.Reconfigure(session_ttl_max=kv.seconds(ttl_max)))

    assert not replica.write(kv.SetToken(kv.Token("a", expires=1001 + limit)), 1.0)
    assert replica.write(kv.SetToken(kv.Token("a", expires=1000 + limit)), 1.0)


def test_a_long_lived_token_can_be_edited():
    replica = at_level(5, kv.SetToken(kv.Token("a"), ttl=kv.seconds(10**7)))
    token = replica.store.acl.tokens["a"]

    assert replica.write(kv.SetToken(attrs.evolve(token, description="new")))
    assert not replica.write(kv.SetToken(attrs.evolve(token, expires=token.expires + 1)))


# --- extensions


class WrongTime:
    time_from_version = 1

    def __init__(self, replica):
        self.replica = replica

    def apply(self, index, command, now):
        return self.replica.apply(index + int(command), kv.encode_command(kv.Noop()), 1e9)

    def snapshot(self):
        return b""

    def restore(self, data):
        pass

    state_digest = snapshot


@pytest.mark.parametrize("shift", [b"0", b"1"])
def test_an_extensions_own_time_is_ignored(shift):
    replica = at_level(5)
    both = Extended(replica, WrongTime(replica))

    both.apply(1, for_extension(shift), 1, 2.0)
    assert replica.store.clock == 2000
    both.apply(3, kv.encode_command(kv.Noop()), 1, 3.0)
    assert replica.store.clock == 3000


# --- quotas


def full(level, prefix):
    soft = kv.Configure(kv.Config(feature_level=level, soft_quotas=True))
    return at_level(level, soft, kv.SessionOpen("s"), kv.Put("q/jobs/1"), kv.SetQuota(prefix, 1))


@pytest.mark.parametrize("wrap", [lambda put: put, lambda put: kv.Txn(then=(put,))])
@pytest.mark.parametrize(("level", "prefix"), [(4, "q/"), (5, ""), (5, "q/")])
def test_a_quota_on_a_prefix_limits_registrations(level, prefix, wrap):
    result = full(level, prefix).write(wrap(kv.Put("q/new", owner="s")))

    assert bool(result) is ((level, prefix) != (5, "q/"))


def test_a_registration_cannot_grow_beyond_a_quota_on_its_prefix():
    replica = full(5, "other/")
    assert replica.write(kv.Put("web/a", owner="s"))
    assert replica.write(kv.SetQuota("web/", 1, 100))

    assert replica.write(kv.Put("web/a", b"small"))
    assert not replica.write(kv.Put("web/a", bytes(200)))
    assert not replica.write(kv.Txn(then=(kv.Put("web/a", b"x"), kv.Put("web/b", owner="s"))))


def test_a_wait_queue_passes_a_quota_on_hidden_keys():
    replica = full(5, "other/")
    assert replica.write(kv.SetQuota("\0shoal/", 0))

    assert replica.write(kv.Put("\0shoal/lock/job/1", owner="s"))


@pytest.mark.parametrize(
    "command", [kv.Lock("q/lock", "s"), kv.ClaimFirst("q/jobs/", "q/claims/", "s")]
)
def test_locks_and_claims_pass_a_quota_on_a_prefix(command):
    replica = full(5, "q/")

    assert replica.write(command)
    assert replica.store.count("q/") == 2
