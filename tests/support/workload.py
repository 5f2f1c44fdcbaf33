"""A seeded workload for all five packages, and an inventory of their module-level state.

python -m tests.support.workload threads|state
"""

import array
import enum
import gc
import hashlib
import importlib
import operator
import pkgutil
import re
import struct
import sys
import types
import unicodedata
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property, partial
from random import Random

import kvstore as kv
import memberlist.testing
import raft.testing
import serfevents.testing
import vivaldi.testing
from tests.support.source import FIVE


def work(seed):
    """Run a little of each package, and return a digest of the results."""
    members = memberlist.testing.Cluster(seed=seed)
    members.start(5)
    members.crash("n3")
    members.run_until(lambda: members.informed("n3"), within=60.0)
    events = serfevents.testing.Cluster(seed=seed)
    events.start(4)
    events.fire("n1", "deploy", b"%d" % seed)
    events.run_until(events.delivered, within=60.0)
    groups = raft.testing.GroupCluster(seed=seed, hosts="abc", application=kv.Replica)
    groups.wait(groups.request("a", "create", "g", ["a", "b", "c"]))
    groups.wait(groups.request("a", "submit", "g", kv.encode_command(kv.Put("a", b"%d" % seed))))
    line = vivaldi.testing.line(4, 0.01)
    space = vivaldi.testing.Simulation(line, lambda i: vivaldi.Client(rng=Random(i)), rng=Random(1))
    space.run(10)
    results, replica = [members.now, events.now, groups.frames, space.coordinates], kv.Replica()
    for index in range(1, 1000):
        command = kv.encode_command(kv.Txn(then=(kv.Put(f"{seed}/{index}", b"%d" % seed),)))
        results += command, replica.apply(index, command, 0.0), replica.state_digest()
    return hashlib.sha256(repr(results).encode() + replica.snapshot()).hexdigest()


#: Types without state of their own, apart from the objects that they refer to.
_STATELESS = (
    *(str, bytes, int, float, range, tuple, frozenset, types.NoneType, re.Pattern, struct.Struct),
    *(types.MappingProxyType, types.MethodType, types.CellType, types.BuiltinMethodType),
    *(slice, partial, property, classmethod, staticmethod, unicodedata.UCD),
    *(operator.attrgetter, operator.itemgetter, operator.methodcaller),
)

_ANNOTATIONS = ("typing", "types", "collections.abc", "__future__")


def _is_ours(each):
    return (getattr(each, "__module__", None) or "").partition(".")[0] in FIVE


def _parts(each):
    """Return what an object refers to, or None if its state cannot be inspected."""
    if isinstance(each, type):
        names = vars(each) if _is_ours(each) and not issubclass(each, enum.Enum) else {}
        return [names[it] for it in names if it == "__init__" or not it.startswith(("__", "_abc"))]
    if isinstance(each, types.FunctionType):
        found = [*(each.__closure__ or ()), each.__defaults__, each.__kwdefaults__]
        return found if _is_ours(each) else []
    if isinstance(each, cached_property):
        return [each.func]
    if isinstance(each, array.array):
        return [sys.intern(repr(each))]
    if (
        isinstance(each, types.ModuleType | enum.Enum)
        or type(each) is object
        or each is sys.modules
        or type(each).__module__ in _ANNOTATIONS
        or isinstance(each, types.GenericAlias | types.UnionType)
        or hasattr(each, "cache_info")  # `functools` caches are thread-safe
        or hasattr(each, "__objclass__")  # descriptors
        or type(each).__name__ == "_tuplegetter"
    ):
        return []
    if isinstance(each, dict):
        return [*each, *each.values()]
    if _is_ours(type(each)) and hasattr(each, "__dict__"):
        return [vars(each)]
    if isinstance(each, (list, set, *_STATELESS)) or _is_ours(type(each)):
        return [it for it in gc.get_referents(each) if not isinstance(it, type)]
    return None


def shared_state(modules, action):
    """Return the owners of module-level objects that are opaque, or that `action` changes."""
    seen, found = {}, set()
    for module in modules:
        names = [name for name in vars(module) if not name.startswith("__")]
        waiting = [(f"{module.__name__}.{name}", vars(module)[name]) for name in names]
        while waiting:
            name, each = waiting.pop()
            if id(each) not in seen:
                if _is_ours(type(each)):
                    name = type(each).__name__
                if (parts := _parts(each)) is None:
                    found.add(f"{name}: {type(each).__name__}")
                seen[id(each)] = name, each, parts
                waiting += [(name, part) for part in parts or ()]
    before = [dict(vars(module)) for module in modules]
    action()
    for name, each, parts in seen.values():
        if parts is not None and list(map(id, parts)) != list(map(id, _parts(each))):
            found.add(name)
    for module, old in zip(modules, before, strict=True):
        found |= {f"{module.__name__}.{it}" for it in old if vars(module)[it] is not old[it]}
    return sorted(found)


def product_modules():
    found = (each.name for it in FIVE for each in pkgutil.walk_packages([it], f"{it}."))
    names = [name for name in found if not name.endswith((".strategies", ".__main__"))]
    return [importlib.import_module(name) for name in (*FIVE, *names)]


if __name__ == "__main__":
    if sys.argv[1] == "state":
        print(*shared_state(product_modules(), partial(work, 1)), sep="\n")
    else:
        sys.setswitchinterval(1e-5)
        with ThreadPoolExecutor(4) as pool:
            together = list(pool.map(work, range(4)))
        print(together == list(map(work, range(4))))
