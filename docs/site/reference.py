"""The API reference: which names are public, their pages, and the links to them from the guides."""

from __future__ import annotations

import inspect
import posixpath
import re
from collections import defaultdict
from collections.abc import Iterator
from enum import Enum
from functools import cache
from importlib import import_module
from typing import Any

import attrs
import yaml

PACKAGES = ("shoal", "memberlist", "serfevents", "vivaldi", "raft", "kvstore")

#: The public modules, each with the names that come first on its page.
MODULES = {
    "shoal": "",
    "shoal.sync": "Node Member connect Client timeout",
    "shoal.coordination.txn": "",
    "shoal.coordination.watch": "Watch",
    "shoal.testing": "faults Cluster sometimes",
    "shoal.testing.strategies": "",
    "shoal.metrics": "serve",
    "shoal.visualise": "",
    "shoal.disk": "",
    "shoal.serf.agent": "SerfAgent",
    "shoal.drivers.asyncio_driver": "Driver",
    "shoal.drivers.selectors_driver": "",
    "shoal.drivers.shared": "",
    "shoal.drivers.threads_driver": "",
    "shoal.pytest_plugin": "",
    "shoal.consul.testing": "server",
    "shoal.etcd.testing": "server",
    "shoal.zookeeper.testing": "server",
    "memberlist": "Memberlist Config MemberState Node Keyring",
    "memberlist.testing": "Cluster",
    "memberlist.testing.strategies": "",
    "serfevents": "SerfEvents Config Member",
    "serfevents.records": "",
    "serfevents.snapshots.reader": "SnapshotReader",
    "serfevents.snapshots.snapshot": "Snapshot",
    "serfevents.testing": "",
    "vivaldi": "Client Config Coordinate",
    "vivaldi.measured": "",
    "vivaldi.testing": "",
    "raft": "Raft Config",
    "raft.statemachine": "ReplicatedStateMachine InlineStateMachine",
    "raft.discovery": "Discovery",
    "raft.groups": "Groups",
    "raft.sessions": "",
    "raft.promotion": "",
    "raft.codec": "",
    "raft.wal": "",
    "raft.testing": "Cluster",
    "raft.testing.strategies": "",
    "kvstore": "Store Replica Config Watches",
    "kvstore.dialects.consul": "",
    "kvstore.dialects.etcd": "",
    "kvstore.dialects.etcd.messages": "",
    "kvstore.dialects.zookeeper": "",
    "kvstore.testing": "",
    "kvstore.testing.strategies": "",
}

#: The pages of `shoal` itself: title, first names, and the modules whose other names follow.
#: A name is on the first page that claims it, except that exceptions are on the last.
RUNTIME = {
    "node": ("Node", "Node", ()),
    "member": (
        "Member",
        "Member States Ring Peer",
        ("shoal.member", "shoal.serf", "serfevents", "types"),
    ),
    "connect": ("connect", "connect Client Coordinator", ("shoal.remote",)),
    "recipes": ("Recipes", "Lock Hold Semaphore Election Queue Job View", ("shoal.coordination",)),
    "objects": ("Replicated objects", "Replicated writes reads", ("shoal.node.objects",)),
    "errors": ("Errors", "ShoalError", ()),
}

#: Public functions with the name of their submodule, which the generator takes for that module.
SHADOWED = {
    "shoal.visualise": "page",
    "memberlist.testing": "describe",
    "raft.testing": "describe",
    "kvstore.testing": "picture",
}

#: The runtime's classes that programs construct, apart from records and exceptions. Shoal creates
#: the instances of all others, so the reference omits their constructors.
CONSTRUCTED = (
    *("Node", "Member", "SerfAgent", "Driver", "Directory", "LogDirectory"),
    *("Distribution", "Recorder", "SerfSnapshot"),
)

#: The classes of the five packages whose instances come only from a function or another object.
NOT_CONSTRUCTED = ("TagExpression", "ZookeeperSession", "Host")

#: Modules that programs import under another name.
IMPORTED_AS = {"shoal.coordination.txn": "shoal.txn"}

#: Names that are exported only for the programs of earlier releases.
LEGACY = ("PATIENCE",)

#: Methods by which the parts of a simulator call each other.
PLUMBING = (
    "held",
    "enter",
    "disturb",
    "stepped",
    "expect_input",
    "introduce",
    "until_crash",
    "compact_all",
)

#: A fenced block, a heading, a link, or a code span that is a name and perhaps a call.
_TOKEN = re.compile(
    r"^```.*?^```|^(?P<heading>#[^\n]*)|\[[^\]\n]*\]\([^)\n]*\)"
    r"|`(?:(?P<name>[A-Za-z][\w.]*)(?:\([^`\n]*\))?|[^`\n]*)`",
    re.MULTILINE | re.DOTALL,
)


def exported(module: str) -> dict[str, Any]:
    """Return a module's public names and their values, without submodules."""
    found = import_module(module)
    own = [
        name
        for name, value in vars(found).items()
        if not name.startswith("_") and getattr(value, "__module__", "") == module
    ]
    values = {name: getattr(found, name) for name in getattr(found, "__all__", own)}
    return {
        name: value
        for name, value in values.items()
        if not inspect.ismodule(value) and name not in LEGACY
    }


def methods(module: str, value: object) -> Iterator[str]:
    """Yield the public methods and properties of a class, including inherited ones."""
    hidden = PLUMBING if module.endswith(".testing") else ()
    for base in value.__mro__ if inspect.isclass(value) else ():
        if base.__module__.partition(".")[0] in PACKAGES:
            for name, item in vars(base).items():
                is_method = inspect.isroutine(item) or isinstance(item, property)
                if (
                    is_method
                    and not name.startswith("_")
                    and name not in hidden
                    and name in dir(value)
                ):
                    yield name


def has_internal_constructor(name: str, value: object) -> bool:
    """Return whether a public name is a class that programs do not construct."""
    if name in NOT_CONSTRUCTED:
        return True
    if not inspect.isclass(value) or issubclass(value, (BaseException, tuple, Enum)):
        return False
    is_record = attrs.has(value) or hasattr(value, "__struct_fields__")
    return value.__module__.startswith("shoal.") and not is_record and name not in CONSTRUCTED


def has_internal_base(value: object) -> bool:
    """Return whether a class inherits directly from a class of the runtime that is not public."""
    return any(
        base.__module__.startswith("shoal.") and base not in _public_classes()
        for base in (value.__bases__ if inspect.isclass(value) else ())
    )


@cache
def _public_classes() -> frozenset[type]:
    values = (value for module in MODULES for value in exported(module).values())
    return frozenset(filter(inspect.isclass, values))


def _runtime_page(name: str, value: object) -> str:
    if inspect.isclass(value) and issubclass(value, BaseException):
        return "errors"
    home = getattr(value, "__module__", "")
    by_name = (page for page, (_, first, _) in RUNTIME.items() if name in first.split())
    by_module = (page for page, (_, _, modules) in RUNTIME.items() if home.startswith(modules))
    return next(by_name, None) or next(by_module, "node")


@cache
def contents() -> dict[str, tuple[str, list[str]]]:
    """Return the module and the names of each page, in the order of the navigation."""
    pages = {page: ("shoal", first.split()) for page, (_, first, _) in RUNTIME.items()}
    pages |= {name: (name, first.split()) for name, first in MODULES.items() if name != "shoal"}
    for module in MODULES:
        for name, value in exported(module).items():
            _, names = pages[_runtime_page(name, value) if module == "shoal" else module]
            if name not in names:
                names.append(name)
    return pages


def title(page: str) -> str:
    return RUNTIME[page][0] if page in RUNTIME else IMPORTED_AS.get(page, page)


def _directive(path: str, **options: object) -> str:
    return f"::: {path}\n    options: {yaml.safe_dump(options, default_flow_style=True, width=1e9)}"


def render(page: str) -> str:
    """Return the source of one page."""
    module, names = contents()[page]
    options: dict[str, object] = {"heading_level": 2}
    if module.endswith(".testing"):
        options["filters"] = ["!^_", f"!^({'|'.join(PLUMBING)})$"]
    shown = IMPORTED_AS.get(module, module)
    head = _directive(module, members=False, heading=shown)
    if page in RUNTIME:
        head = f"# {title(page)}\n"
    parts, values = [head], exported(module)
    for name in names:
        path = f"{module}.{name}"
        own = {"heading": f"{shown}.{name}", "toc_label": name, "show_root_full_path": False}
        own["merge_init_into_class"] = not has_internal_constructor(name, values[name])
        own["show_bases"] = not has_internal_base(values[name])
        target = f"{path}.{name}" if SHADOWED.get(module) == name else path
        parts.append(_directive(target, **options, **own))
    return "\n".join(parts)


@cache
def targets() -> dict[str, str]:
    """Return the page and anchor of each public name, by its full name."""
    found = {}
    for page, (module, names) in contents().items():
        values = exported(module)
        for name in names:
            path = f"{module}.{name}"
            anchor = f"{path}.{name}" if SHADOWED.get(module) == name else path
            found[path] = f"api/{page}.md#{anchor}"
            if (original := getattr(values[name], "__name__", name)) != name and original in names:
                anchor = f"{module}.{original}"  # an alias does not list the methods again
            for method in methods(module, values[name]):
                found[f"{path}.{method}"] = f"api/{page}.md#{anchor}.{method}"
    return found


@cache
def _spellings(package: str) -> dict[str, str]:
    """Return the targets by the names that a page about `package` may use for them."""
    candidates = defaultdict(list)
    for module, names in contents().values():
        if module.partition(".")[0] == package:
            for name in filter(lambda name: name[0].isupper(), names):
                candidates[name].append(f"{module}.{name}")
    paths = {name: found[0] for name, found in candidates.items() if len(found) == 1}
    paths |= {name: f"{package}.{name}" for name in exported(package) if name[0].isupper()}
    if package == "shoal":
        paths |= {"node": "shoal.Node", "member": "shoal.Member"}
    short = {path: [name for name in paths if paths[name] == path] for path in paths.values()}
    spellings = dict(targets())
    for path, target in targets().items():
        owner, _, method = path.rpartition(".")
        spellings |= {name: target for name in short.get(path, ()) if name[0].isupper()}
        spellings |= {f"{name}.{method}": target for name in short.get(owner, ())}
        if shown := IMPORTED_AS.get(owner):
            spellings |= {f"{name}.{method}": target for name in (shown, shown.partition(".")[2])}
    return spellings


def link_names(text: str, path: str) -> str:
    """Link the first mention of each public name in each section of the page at `path`."""
    package = next((each for each in PACKAGES if each in re.split(r"[/.]", path)), "shoal")
    spellings = targets() if path.startswith("servers/") else _spellings(package)
    linked: set[str] = set()

    def link(token: re.Match[str]) -> str:
        if token["heading"]:
            linked.clear()
        target = spellings.get(token["name"] or "")
        if target is None or target in linked:
            return token[0]
        linked.add(target)
        return f"[{token[0]}]({posixpath.relpath(target, posixpath.dirname(path) or '.')})"

    return _TOKEN.sub(link, text)
