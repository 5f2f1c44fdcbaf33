"""An error for a first slip names a cure that works, and a `repr` shows identity and state."""

import asyncio
import re
from contextlib import closing
from random import Random

import pytest

import kvstore as kv
import memberlist.testing
import raft.testing
import serfevents.testing
import vivaldi
from kvstore.testing import NaiveStore
from raft.groups import Groups
from raft.sessions import RemoteClient
from raft.statemachine import InlineStateMachine, MemoryStorage, RequestFailed
from shoal import SerfAgent
from shoal.drivers import RaftClient, RaftDriver, asyncio_driver, selectors_driver, threads_driver
from tests.support import groups_drivers
from tests.support.raft_drivers import alone, virtual

START = {"rng": Random(1), "now": 0}


def inline(name="a", storage=None):
    storage = storage or MemoryStorage()
    return InlineStateMachine(kv.Replica(), name, storage=storage, initial=[name], **START)


def outcomes(server, until):
    return [each for now in range(until) for each in server.pump(now, send=print)]


# --- errors


@pytest.mark.parametrize(
    ("wanted", "call"),
    [
        (memberlist, lambda config: memberlist.Memberlist("a", None, config, **START)),
        (serfevents, lambda config: serfevents.SerfEvents("a", None, config, **START)),
        (vivaldi, lambda config: vivaldi.Client(config, rng=Random(1))),
        (raft, lambda config: raft.Raft("a", config, **START)),
        (raft, lambda config: alone(config=config)),
        (memberlist, lambda config: memberlist.testing.Cluster(seed=1, config=config)),
        (serfevents, lambda config: serfevents.testing.Cluster(seed=1, config=config)),
        (raft, lambda config: raft.testing.Cluster(seed=1, config=config)),
        (raft, lambda config: raft.testing.GroupCluster(1, config=config)),
        (kv, NaiveStore),
        (kv, kv.Store),
        (kv, lambda config: kv.Store().upgrade(config)),
        (memberlist, lambda config: SerfAgent("a", None, config, **START)),
        (serfevents, lambda config: SerfAgent("a", None, events=config, **START)),
        (vivaldi, lambda config: SerfAgent("a", None, coordinates=config, **START)),
    ],
)
def test_another_packages_config_is_named_with_both_packages(wanted, call):
    for other in {memberlist, serfevents, vivaldi, raft, kv} - {wanted}:
        text = rf"must be a {wanted.__name__}\.\S*Config, not {other.__name__}\.config\.Config$"
        with pytest.raises(TypeError, match=text):
            call(other.Config())
    with pytest.raises(TypeError, match=r"must be a Config, not int$"):
        call(1)


@pytest.mark.parametrize("use", [kv.encode_command, kv.Store().apply])
def test_another_packages_config_in_a_command_is_named_with_its_package(use):
    with pytest.raises(TypeError, match=r"raft\.config\.Config"):
        use(kv.Configure(raft.Config()))


def test_the_advice_for_a_seed_in_a_string_works():
    member, text = memberlist.Memberlist("a", ("127.0.0.1", 1), **START), "127.0.0.1:2"
    with pytest.raises(ValueError, match="parse_address") as caught:
        member.join([text], 0)

    advice = re.search("`(.*)`", str(caught.value))[1]
    assert eval(advice, {"memberlist": memberlist, "text": text}) == ("127.0.0.1", 2)


@pytest.mark.parametrize(
    "call",
    [
        lambda command: inline().submit(command, 0),
        lambda command: inline().query(command, 0),
        lambda command: raft.Raft("a", **START).propose(command, 0),
        lambda command: RemoteClient(["a"], rng=Random(1)).submit(command, 0),
    ],
)
def test_only_a_command_of_the_store_is_referred_to_encode_command(call):
    with pytest.raises(TypeError, match=r"not Get: encode it with `kvstore\.encode_command`"):
        call(kv.Get("a"))
    with pytest.raises(TypeError, match=r"must be bytes, not str(: encode the command)?$"):
        call("a")


@pytest.mark.parametrize("command", [kv.Put("a"), "a"])
def test_a_replica_refers_an_unencoded_command_to_encode_command(command):
    with pytest.raises(TypeError, match="command must be bytes from encode_command, not"):
        kv.Replica().apply(1, command, 0)


def test_the_simulator_of_groups_refuses_a_config_as_its_settings():
    with pytest.raises(TypeError, match="settings must be a Settings, not Config"):
        raft.testing.GroupCluster(1, settings=raft.Config())


def test_a_renamed_state_machine_names_the_members_in_its_log():
    outcomes(inline("old", storage := MemoryStorage()), 5)
    server = inline("new", storage)
    server.submit(b"", 0)

    (failure,) = outcomes(server, 60)

    assert isinstance(failure, RequestFailed)
    assert "lists only ['old']: if it was renamed" in failure.reason


@virtual
async def test_a_renamed_driver_names_the_members_in_its_log(cluster, caplog):
    def start(name):
        return RaftDriver(kv.Replica(), name, storage, send=print, initial=[name])

    storage = MemoryStorage()
    async with start("old") as server:
        await server.ready()
    async with start("new") as server:
        assert "lists only ['old']: if it was renamed" in server.why_not_ready()
    async with start("old") as server:
        await server.ready()

    (warning,) = [it.message for it in caplog.records if "renamed" in it.message]
    assert warning.startswith("new: `initial` is ignored")


@virtual
async def test_a_server_with_discovery_gets_no_advice_about_its_name(cluster):
    async with alone(initial=(), expect=3, announce=id) as server:
        assert server.why_not_ready().endswith("through discovery")


def test_the_help_of_raft_begins_with_the_state_machine():
    assert "raft.statemachine" in "\n".join(raft.__doc__.splitlines()[:4])


# --- reprs


def test_a_server_and_its_store_show_their_progress_and_no_data():
    server = inline()
    assert repr(server) == "<InlineStateMachine 'a': follower in term 1, applied index 0>"
    server.submit(kv.encode_command(kv.Put("key", b"value")), 0)
    outcomes(server, 5)

    index = server.applied_index
    assert repr(server) == f"<InlineStateMachine 'a': leader in term 2, applied index {index}>"
    assert repr(server.application) == f"<Replica: applied index {index}, keys: 1>"
    assert repr(server.application.store) == f"<Store: applied index {index}, keys: 1>"
    server.pump_state.failure = OSError("secret")
    assert repr(server).startswith("<InlineStateMachine 'a': failed in term 2")


def test_the_repr_of_a_store_leaves_a_deletion_incomplete():
    store = kv.Store()
    store.sliced = True
    for number in range(5000):
        store.apply(kv.Put(f"k{number}"))
    store.apply(kv.DeleteRange("k"))

    assert repr(store).startswith("<Store: applied index 5001, keys: ")
    assert store.busy


@pytest.mark.parametrize("kind", [memberlist.Memberlist, serfevents.SerfEvents, SerfAgent])
def test_a_member_shows_its_name_and_state(kind):
    member = kind("a", None, **START)
    assert repr(member) == f"<{kind.__name__} 'a': alive, known members: 1>"

    member.leave(0)

    assert re.fullmatch(r"<\w+ 'a': (leaving|left|stopped), known members: 1>", repr(member))


def test_the_other_state_machines_have_a_repr():
    assert repr(vivaldi.Client(rng=Random(1))) == "<Client: 8 dimensions, error 1.50>"
    assert repr(Groups()) == "<Groups '': groups: 0>"


@pytest.mark.parametrize(
    ("make", "running"),
    [
        (alone, r"follower in term 1, applied index \d"),
        (groups_drivers.alone, "running, groups: 0"),
    ],
)
@virtual
async def test_a_raft_driver_shows_its_phase_on_any_thread(cluster, make, running):
    driver = make()
    name = type(driver).__name__
    assert repr(driver) == f"<{name} 'a': not started>"
    async with driver:
        assert re.fullmatch(f"<{name} 'a': {running}>", await asyncio.to_thread(repr, driver))
        await driver._leave()
        assert repr(driver) == f"<{name} 'a': stopping>"
    assert repr(driver) == f"<{name} 'a': stopped>"


@virtual
async def test_a_client_shows_whether_it_is_open(cluster):
    async with RaftClient(["a"], print) as client:
        assert repr(client) == "<RaftClient: open, pending commands: 0>"
    assert repr(client) == "<RaftClient: closed>"


def member(address, now):
    return memberlist.Memberlist("a", address, rng=Random(1), now=now)


@pytest.mark.real_time
@pytest.mark.parametrize("module", [selectors_driver, threads_driver])
def test_a_blocking_gossip_driver_shows_its_address(module):
    with closing(module.Driver(member, id)) as driver:
        name = module.__name__.removeprefix("shoal.drivers.")
        start = f"<{name}.Driver of Memberlist at 127.0.0.1:{driver.address[1]}"
        assert repr(driver) == f"{start}: running>"
    assert repr(driver) == f"{start}: closed>"


def test_an_ipv6_address_is_shown_in_brackets():
    async def main():
        return repr(asyncio_driver.Driver(member(("::1", 7), 0), ("::1", 7), id))

    assert asyncio.run(main()) == "<asyncio_driver.Driver of Memberlist at [::1]:7: running>"
