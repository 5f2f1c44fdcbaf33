"""The table of moved modules, and the import hook that resolves their old names.

The hook is appended to `sys.meta_path`, so Python consults it only for a module that the standard
finders have not found. Type checkers and the documentation see only the current names.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType

_DRIVERS = "asyncio_driver selectors_driver shared threads_driver"
_SERF = (
    "agent commands coordinates files handlers journal narration options records requests rpc "
    "service session settings snapshots"
)
_STORE: dict[str, str | tuple[str, ...]] = {
    "client": "shoal.compat.store_client",
    "machine": "shoal.node.state.replicated_store",
    "many_groups": "shoal.compat.many_groups",
    "narration": "shoal.node.server.log_messages",
    "replica": "shoal.node.state.replica",
    "wire": ("shoal.node.wire.responses", "shoal.node.wire.framing"),
}

#: Maps an old module name to the current module, or to the modules that now contain its names.
MODULES: dict[str, str | tuple[str, ...]] = {
    **{f"examples.drivers.{name}": f"shoal.drivers.{name}" for name in _DRIVERS.split()},
    **{f"examples.serf.{name}": f"shoal.serf.{name}" for name in _SERF.split()},
    **{f"examples.replicated.{name}": new for name, new in _STORE.items()},
    **{f"shoal.store.{name}": new for name, new in _STORE.items()},
    "examples.replicated.disk": "shoal.disk",
    "examples.serf.happenings": "shoal.serf.event_filters",
    "shoal.command.arguments": "shoal.process.arguments",
    "shoal.command.exit_codes": ("shoal.process.exit_codes",),
    "shoal.coordinates.study": "shoal.demos.coordinates.study",
    "shoal.coordination.session": ("shoal.coordination.lease",),
    "shoal.coordination.store": ("shoal.coordination.backend",),
    "shoal.drivers.many_groups": "shoal.compat.many_groups",
    "shoal.node.answers": "shoal.node.wire.responses",
    "shoal.node.errors": "shoal.coordination.errors",
    "shoal.node.locks": "shoal.coordination.lock",
    "shoal.node.protocol": ("shoal.node.wire.messages",),
    "shoal.node.replica": "shoal.node.state.replica",
    "shoal.node.replicated_store": "shoal.node.state.replicated_store",
    "shoal.node.snapshots": "shoal.node.state.snapshots",
    **{
        f"shoal.node.wire.{name}": f"shoal.net.{name}"
        for name in ("authority", "certificates", "tls")
    },
    "shoal.serf.values": ("shoal.parsing.values", "shoal.parsing.text"),
    "shoal.text": ("shoal.parsing.text", "shoal.net.addresses"),
}

#: Maps the old names of renamed functions and classes to their current names. The old names are
#: added only to the modules that `MODULES` maps to a tuple.
NAMES = {
    "Ask": "RequestKind",
    "Session": "Lease",
    "SessionPool": "LeasePool",
    "Store": "Backend",
    "end_well": "run_and_report",
    "place": "format_address",
    "read_saved": "read_text_file",
}

#: Packages that exist only as the parents of old module names.
_PACKAGES = frozenset(
    {"examples.drivers", "examples.replicated", "examples.serf", "shoal.coordinates", "shoal.store"}
)


class AliasImporter:
    """A meta path finder and loader that keeps the old module names in `MODULES` importable."""

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:
        """Return the import spec if `name` is an old module or package name; otherwise None."""
        if name in MODULES or name in _PACKAGES:
            return ModuleSpec(name, self, is_package=name in _PACKAGES)  # type: ignore[arg-type]
        return None

    def create_module(self, _spec: ModuleSpec) -> None:
        """Return None, so that the import system creates the module object in the default way."""

    def exec_module(self, module: ModuleType) -> None:
        """Redirect an import of a module's former name to the module's new location.

        `MODULES` maps each former name to one new module name, or to a tuple of module names. A
        single new module replaces `module` in `sys.modules`. For a tuple, the public names of all
        listed modules are copied into `module`.
        """
        target = MODULES.get(module.__name__, ())
        if isinstance(target, str):
            sys.modules[module.__name__] = import_module(target)
            return
        names = vars(module)
        for source in map(import_module, target):
            names.update(item for item in vars(source).items() if not item[0].startswith("_"))
        names.update({old: names[new] for old, new in NAMES.items() if new in names})


def install() -> None:
    """Install the import hook that makes moved modules importable under their former names."""
    if not any(isinstance(finder, AliasImporter) for finder in sys.meta_path):
        sys.meta_path.append(AliasImporter())
