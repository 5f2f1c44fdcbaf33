"""The asyncio and blocking classes have the same API, visible to `help()` and editors."""

import inspect
import pickle
import sys
from pathlib import Path

import jedi
import pytest

import raft
import shoal
import shoal.sync
from kvstore import Get
from shoal.runtime.member.core import MemberCore
from shoal.runtime.node.core import NodeCore
from shoal.runtime.node.settings import NodeSettings

pytestmark = pytest.mark.real_time

NAMES = [name for name in shoal.sync.__all__ if name in shoal.__all__]


def public(cls):
    return {name: getattr(cls, name) for name in dir(cls) if not name.startswith("_")}


def parameters(function):
    found = inspect.signature(function).parameters.values()
    return [(each.name, each.kind, each.default) for each in found]


@pytest.mark.parametrize("name", NAMES)
def test_both_forms_have_the_same_documented_members(name):
    members, blocking = public(getattr(shoal, name)), public(getattr(shoal.sync, name))
    members.pop("replica", None)  # a hook for subclasses
    if name == "DriverCoordinator":
        del blocking["call"]

    assert members.keys() == blocking.keys()
    for key, member in members.items():
        assert inspect.getdoc(member)
        assert inspect.getdoc(blocking[key])
        assert not inspect.iscoroutinefunction(blocking[key])
        if inspect.isfunction(member):
            assert parameters(member) == parameters(blocking[key]), key


@pytest.mark.parametrize(("name", "core"), [("Member", MemberCore), ("Node", NodeCore)])
def test_the_public_classes_pass_on_every_argument_of_the_core(name, core):
    cls = getattr(shoal, name)

    assert parameters(cls) == parameters(getattr(shoal.sync, name))
    taken = {key: default for key, _, default in parameters(MemberCore)}
    del taken["platform"], taken["application"]
    if core is NodeCore:
        taken |= {key: default for key, _, default in parameters(NodeSettings)}
        del taken["is_server"]
    assert {key: default for key, _, default in parameters(cls)} == taken
    for key, member in public(cls).items():
        if inspect.isfunction(member) and hasattr(core, key):
            assert parameters(member) == parameters(getattr(core, key)), key


@pytest.mark.slow
@pytest.mark.parametrize("module", ["shoal", "shoal.sync"])
def test_an_editor_sees_signatures_and_docstrings(module, monkeypatch):
    # Jedi gets no source from pytest's import hook, which an editor does not have.
    finders = [each for each in sys.meta_path if not type(each).__module__.startswith("_pytest")]
    monkeypatch.setattr(sys, "meta_path", finders)
    project = jedi.Project(Path(shoal.__file__).parents[1])

    def script(text):
        source = f"from {module} import Node\n{text}"
        return jedi.Script(source, project=project, environment=jedi.InterpreterEnvironment())

    (constructor,) = script("Node(").get_signatures()
    assert [each.name for each in constructor.params] == [n for n, *_ in parameters(shoal.Node)]
    offered = {each.name: each for each in script("Node('n1').").complete()}
    expected = public(shoal.Node if module == "shoal" else shoal.sync.Node)
    assert {name for name in offered if not name.startswith("_")} == expected.keys()
    for name in ("put", "fire", "lock", "wait", "query"):
        (signature,) = offered[name].get_signatures()
        names = [each.name for each in signature.params]
        assert names == [each for each, *_ in parameters(expected[name])[1:]]
        assert offered[name].docstring(raw=True) == inspect.getdoc(expected[name])
    assert "acquire" in {each.name for each in script("Node('n1').lock('a').").complete()}


@pytest.mark.parametrize(
    "error",
    [
        shoal.NoAnswer("no leader", sent=True),
        shoal.CannotJoin({"db:7946": "refused"}),
        shoal.Conflict("changed", Get("a")),
        shoal.LockTimeout("too long"),
        shoal.OutcomeUnknown("perhaps"),
    ],
    ids=repr,
)
def test_an_error_survives_pickling(error):
    copy = pickle.loads(pickle.dumps(error))

    assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))


@pytest.mark.parametrize("module", [shoal, shoal.sync])
def test_objects_of_a_process_refuse_to_be_pickled(module):
    one = module.Node("n1")
    recipes = one.lock("a"), one.semaphore("a", 2), one.election("a"), one.barrier("a", 2)
    more = one.queue("a"), one.queue("a").take(), one.register("a", b""), one.view("a")

    for each in (one, one.watch("a"), one.ring(), one.election("a").observe(), *recipes, *more):
        with pytest.raises(TypeError, match="belongs to its process"):
            pickle.dumps(each)


@pytest.mark.parametrize("module", [shoal, shoal.sync])
@pytest.mark.parametrize(
    "call",
    [
        lambda one: one.lock(""),
        lambda one: one.lock(None),
        lambda one: one.lock("a", timeout=-1),
        lambda one: one.lock("a", value="text"),
        lambda one: one.lock("a", value=b"", shared=True),
        lambda one: one.semaphore("a", 0),
        lambda one: one.semaphore("a", 10**6),
        lambda one: one.barrier("a", 0),
        lambda one: one.barrier("a", 10**6),
        lambda one: one.election("a", ttl=0.5),
        lambda one: one.queue("a\0b"),
        lambda one: one.register("a", "text"),
        lambda one: one.view(None),
        lambda one: one.view("a", decode="json"),
        lambda one: one.watch_all(None),
        lambda one: one.ring(tags={"port": 80}),
        lambda one: shoal.txn.delete_all(""),
        lambda one: shoal.txn.holding(one.lock("a")),
    ],
)
def test_an_invalid_argument_is_refused_at_the_call(module, call):
    one = module.Node("n1")

    with pytest.raises((TypeError, ValueError)):
        call(one)


def test_a_raft_configuration_keeps_the_limit_on_the_size_of_entries():
    def limit(config):
        return shoal.Node("n1", consensus=config)._core.settings.consensus.payload_size_max

    assert limit(raft.Config(election_timeout=2.0)) == limit(None)
    assert limit(raft.Config(payload_size_max=5_000_000)) == 5_000_000
