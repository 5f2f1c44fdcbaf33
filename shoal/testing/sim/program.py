"""The program under test: its function as a process has it, and its arguments."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Sequence
from functools import partial
from importlib import import_module
from inspect import Parameter, isroutine, signature
from operator import attrgetter
from typing import Any, Final

from shoal.testing.patches.imports import Modules
from shoal.testing.sim.host import Host

#: What a program's parameters with these names get.
_NAME: Final = frozenset({"name", "host", "node", "node_name"})
_ADDRESS: Final = frozenset({"address", "bind"})
_OTHERS: Final = frozenset({"others", "join", "peers", "seeds"})

#: A first parameter that gets all arguments, as in `main(argv=None)`.
_ARGV: Final = re.compile(r"^(\w+_)?arg(s|v|uments):|\b(list|List|Sequence|Iterable)\[str\]")


def fresh(main: Callable[..., Any], modules: Modules) -> Callable[..., Any]:
    """Return a program's function from new copies of its modules, as a new process has them.

    Functions of the test's own module, those that no module has by name, and methods of objects
    stay as they are.
    """
    if isinstance(main, partial):
        function = fresh(main.func, modules)
        given = {name: modules.copied(value) for name, value in main.keywords.items()}
        return partial(function, *map(modules.copied, main.args), **given)
    place = modules.place(main)
    if place is None:
        modules.share()
        return main
    module, name = place
    copy = import_module(module)
    modules.patch()
    modules.note()
    modules.rename()
    found: Callable[..., Any] = attrgetter(name)(copy)
    return found


def call(main: Callable[..., Any], given: Sequence[Any]) -> Any:
    """Call a program with arguments; one that takes none finds them in `sys.argv`."""
    taken = signature(main)
    first = next(iter(taken.parameters.values()), None)
    if first is not None and given and isinstance(given[0], str):
        if first.kind is Parameter.VAR_POSITIONAL:
            if not (isroutine(main) or isinstance(main, partial)):
                return main()  # a command of `click` or `typer`
        elif _ARGV.search(f"{first.name}: {first.annotation}"):
            is_set = isinstance(first.default, list)  # from `sys.argv`, when it was defined
            return main() if is_set else main(sys.argv[1:])
    for args in (given, ()):
        try:
            taken.bind(*args)
        except TypeError:
            continue
        return main(*args)
    return main(*given)  # which says what is wrong


def arguments(main: Callable[..., Any], host: Host) -> tuple[Any, ...]:
    """Return the arguments of a program on a host, by the names of its parameters.

    Raises:
        TypeError: A parameter has a name that means nothing to us.
    """
    found: list[Any] = []
    for parameter in signature(main).parameters.values():
        if parameter.name in _NAME:
            found.append(host.name)
        elif parameter.name in _ADDRESS:
            found.append(f"{host.address}:7946")
        elif parameter.name in _OTHERS:
            is_many = parameter.kind is Parameter.VAR_POSITIONAL
            found.extend(host.others) if is_many else found.append(host.others)
        elif parameter.default is Parameter.empty and parameter.kind not in (
            Parameter.VAR_POSITIONAL,
            Parameter.VAR_KEYWORD,
        ):
            raise TypeError(
                f"what is {parameter.name!r} of {getattr(main, '__qualname__', main)}? Run "
                f"`functools.partial(main, {parameter.name}=...)`, or pass `cluster.run` "
                "arguments=lambda host: (...); a host has `name`, `address` and `others`"
            )
        else:
            break
    return tuple(found)
