"""Works out, once at startup, how each method of an application receives `version` and `now`."""

from __future__ import annotations

from contextlib import suppress
from functools import lru_cache
from inspect import signature
from types import FunctionType, MethodType
from typing import Any, Final, NamedTuple
from warnings import warn

from raft.callbacks import check_plain_methods
from raft.statemachine.replicated.state import NEVER

#: The number of arguments that precede `version` and `now` in each method.
_ARGUMENTS: Final = {
    "apply": 2,
    **dict.fromkeys(("query", "restore", "restore_chunks", "expire"), 1),
    **dict.fromkeys(("save_checkpoint", "append_checkpoint", "backup_restored"), 1),
    **dict.fromkeys(("snapshot", "snapshot_chunks", "state_digest"), 0),
    **dict.fromkeys(("next_deadline", "upgrade"), 0),
}
#: The value that a method also accepts as its next positional argument, under any name.
_POSITIONAL: Final = {"apply": "version", "upgrade": "version", "expire": "now"}
_WITH_TIME: Final = ("apply", "expire", "restore", "restore_chunks", "backup_restored")
#: These methods need not take the version, so an optional `version` may be the application's own.
_AMBIGUOUS: Final = (
    *("query", "state_digest", "next_deadline"),
    *("save_checkpoint", "append_checkpoint"),
)


class Extras(NamedTuple):
    """Which of `version` and `now` a method receives.

    Attributes:
        default_version: The default of the parameter `version`; empty if there is none.
    """

    by_position: tuple[str, ...] = ()
    by_name: tuple[str, ...] = ()
    default_version: tuple[object, ...] = ()


def has_methods(application: object, *names: str, required: bool = False) -> bool:
    """Return whether the application has the methods; raise `TypeError` if it has only some."""
    found = required or any(hasattr(application, name) for name in names)
    for name in names if found else ():
        if not callable(getattr(application, name, None)):
            raise TypeError(f"{type(application).__name__} must have a method `{name}`")
    check_plain_methods(application, *names)
    return found


def check_time_from_version(application: object, versions: tuple[int, int] | None) -> int:
    """Return the application's `time_from_version`, or `NEVER`."""
    version = getattr(application, "time_from_version", None)
    if version is None:
        return NEVER
    highest = 1 if versions is None else versions[1]
    if type(version) is not int or not 1 <= version <= highest:
        raise ValueError(
            f"time_from_version must be an integer from 1 to the highest supported version,"
            f" {highest}, not {version!r}"
        )
    return version


def check_urgent_prefixes(application: object) -> tuple[bytes, ...]:
    """Return the application's `urgent_prefixes`, or an empty tuple."""
    prefixes = getattr(application, "urgent_prefixes", ())
    if type(prefixes) is not tuple or not all(type(each) is bytes for each in prefixes):
        raise TypeError(f"urgent_prefixes must be a tuple of bytes, not {prefixes!r}")
    if b"" in prefixes:
        raise ValueError("urgent_prefixes must not contain b'', which matches every command")
    return prefixes


def resolve(application: Any, *, has_versions: bool, has_time: bool) -> dict[str, Extras]:
    """Return the extras of the methods that have any, and check `apply` and `expire`."""
    check_plain_methods(application, "state_digest", "backup_restored", "append_checkpoint")
    if has_versions:  # Otherwise, `upgrade` is the application's own method.
        check_plain_methods(application, "upgrade")
    found = {}
    for name, count in _ARGUMENTS.items():
        if callable(method := getattr(application, name, None)):
            form = _signature(method, count)
            found[name] = extras = _extras(name, form, has_versions, has_time)
            if has_time and name in ("apply", "expire"):
                _check_takes_time(application, name, form, extras)
            if has_versions and extras.default_version and name in _AMBIGUOUS:
                _check_optional_version(application, name)
    apply = found["apply"]
    if not has_time:
        _check_needs_no_time(application, 2 + len(apply.by_position))
    if has_versions and "version" not in apply.by_position + apply.by_name:
        warn(  # Not an error, because `upgrade` may store the version.
            f"{type(application).__name__} sets `supported_versions`, but its `apply` cannot take"
            " the version: add a parameter `version`",
            RuntimeWarning,
            stacklevel=1,
        )
    return {name: each for name, each in found.items() if each.by_position or each.by_name}


def _signature(method: Any, count: int) -> Any:
    """Look through a decorator only if it passes on whatever follows `count` arguments."""
    with suppress(ValueError):
        own = _own_signature(method)
        parameters = own.parameters.values()
        if len(_positional(own)) > count or all(p.kind is not p.VAR_KEYWORD for p in parameters):
            return own
    try:
        return signature(method)
    except ValueError:  # A built-in method may have no signature.
        return signature(lambda *_, **__: None)


def _own_signature(method: Any) -> Any:
    """`signature` is slow, and a host starts an application of the same class for each group."""
    if type(method) is MethodType and type(method.__func__) is FunctionType:
        return _bound_signature(method.__func__)
    return signature(method, follow_wrapped=False)


@lru_cache(maxsize=64)
def _bound_signature(function: FunctionType) -> Any:
    return signature(MethodType(function, object()), follow_wrapped=False)


def _positional(form: Any) -> list[str]:
    return [name for name, p in form.parameters.items() if p.kind <= p.POSITIONAL_OR_KEYWORD]


def _extras(name: str, form: Any, has_versions: bool, has_time: bool) -> Extras:
    count, positional = _ARGUMENTS[name], _positional(form)
    declared = {
        key: p
        for key, p in form.parameters.items()
        if p.kind in (p.POSITIONAL_OR_KEYWORD, p.KEYWORD_ONLY) and key not in positional[:count]
    }
    version = declared.get("version")
    default = () if version is None or version.default is version.empty else (version.default,)
    # Without `supported_versions`, a parameter with a default is the application's own.
    offered = ["version"] if has_versions or (version is not None and not default) else []
    offered += ["now"] if has_time and name in _WITH_TIME else []
    by_name = [key for key in offered if key in declared or (name, key) == ("apply", "now")]
    if (key := _POSITIONAL.get(name)) not in offered:
        return Extras((), tuple(by_name), default)
    kinds = {p.kind.name for p in form.parameters.values()}
    if following := positional[count : count + 1]:
        is_positional = following == [key] or not {key, *following} & {*by_name}
    else:
        is_positional = key not in by_name and "VAR_POSITIONAL" in kinds
    if is_positional:
        return Extras((key,), tuple(each for each in by_name if each != key), default)
    if key not in by_name and (key == "now" or "VAR_KEYWORD" in kinds):
        by_name.append(key)
    return Extras((), tuple(by_name), default)


def _check_takes_time(application: object, name: str, form: Any, extras: Extras) -> None:
    arguments = (*("index", "command")[: _ARGUMENTS[name]], *extras.by_position)
    try:
        form.bind(*arguments, **dict.fromkeys(extras.by_name))
    except TypeError:
        raise TypeError(
            f"{type(application).__name__} sets `time_from_version`, so it must have a method"
            f" `{name}({', '.join((*arguments, *extras.by_name))})`"
        ) from None


def _check_needs_no_time(application: Any, arguments: int) -> None:
    name, omission = type(application).__name__, ""
    with suppress(ValueError, KeyError):  # no signature, or no such parameter
        parameters = _own_signature(application.apply).parameters
        now = parameters["now"]
        is_passed = now.kind is not now.KEYWORD_ONLY and "now" in list(parameters)[:arguments]
        if now.default is now.empty and not is_passed:
            raise TypeError(f"`{name}.apply` needs `now`, so set `time_from_version`")
        if not is_passed:
            omission = f"passes `now` to `{name}.apply`"
        elif "now" in list(parameters)[2:]:
            raise TypeError(
                f"`{name}.apply` would receive the version as `now`: add a parameter `version`"
                " before it, and set `time_from_version`"
            )
    if hasattr(application, "next_deadline") and hasattr(application, "expire"):
        omission = f"calls `{name}.expire`"
    # An application that calls these methods itself says so with `time_from_version = None`.
    if omission and not hasattr(application, "time_from_version"):
        raise TypeError(
            f"the server never {omission}: set `time_from_version` to a version that the cluster"
            " has not run (1 in a new cluster), or to None if the application needs no time"
        )


def _check_optional_version(application: object, name: str) -> None:
    if getattr(application, name) == getattr(application, "snapshot", None):  # an alias
        return
    message = (
        f"`{type(application).__name__}.{name}` would receive the cluster's version in its optional"
        " parameter `version`: remove the default, or rename the parameter if it means something"
        " else"
    )
    if name != "state_digest":
        raise TypeError(message)
    warn(message, RuntimeWarning, stacklevel=1)  # Equal states still have equal digests.
