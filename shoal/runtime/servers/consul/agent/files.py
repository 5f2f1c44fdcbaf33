"""Parses configuration files into dictionaries, which have the same structure for JSON and HCL.

A repeated HCL block is parsed as a list of objects. If a setting expects a single object, the
repeated blocks are normally merged into one object.

Source: Consul agent/config/config.go (Parse), lib/patch_hcl.go.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from kvstore.acl.hcl import Item, Value
from kvstore.acl.language import read_items
from shoal.base.parsing.text import read_text_file
from shoal.runtime.servers.consul.agent.error_texts import ConfigurationError

FORMATS: Final = frozenset({"hcl", "json"})

#: The HCL blocks that may be repeated.
_LISTS: Final = {
    "check",
    "checks",
    "service",
    "service.checks",
    "services",
    "services.checks",
    "watches",
}

#: The HCL blocks that may not be repeated, because a second block would replace the first.
_SINGLE: Final = {"service.check", "services.check"}

#: The maximum nesting depth of objects.
_DEPTH_MAX: Final = 64


def read_files(paths: Iterable[Path], format_: str = "") -> Iterator[tuple[Path, dict[str, Any]]]:
    """Yield the path and parsed content of each file; a directory is read in alphabetical order.

    Args:
        paths: The files and directories. Unless `format_` is given, only the `.hcl` and `.json`
            files of a directory are read.
        format_: "hcl" or "json" to force that format, regardless of the file names.

    Raises:
        ConfigurationError: A file or directory cannot be read, or a file is malformed.
    """
    for path in paths:
        try:
            files = _list_files(path, format_)
        except OSError as error:
            raise ConfigurationError(f"config: Open failed on {path}. {error}") from None
        for file in files:
            yield file, read_file(file, format_)


def _list_files(path: Path, format_: str) -> list[Path]:
    """Return the configuration files in the directory `path`, or `[path]` for any other path."""
    if not path.is_dir():
        return [path]
    return [
        file
        for file in sorted(path.iterdir())
        if file.is_file() and (format_ or file.suffix.removeprefix(".") in FORMATS)
    ]


def read_file(path: Path, format_: str = "") -> dict[str, Any]:
    """Parse one HCL or JSON configuration file into a dictionary.

    Args:
        path: The file.
        format_: "hcl" or "json". If empty, a file with the extension `.hcl` is parsed as HCL, and
            any other file as JSON.

    Raises:
        ConfigurationError: The file cannot be read, or is malformed.
    """
    try:
        text = read_text_file(path)
    except FileNotFoundError:
        reason = f"open {path}: no such file or directory"
        raise ConfigurationError(f"config: Open failed on {path}. {reason}") from None
    except (OSError, ValueError) as error:
        raise ConfigurationError(f"config: ReadFile failed on {path}. {error}") from None
    is_hcl = (format_ or path.suffix) in {"hcl", ".hcl"}
    try:
        return read_hcl(text) if is_hcl else read_json(text)
    except (ValueError, RecursionError) as error:
        reason = str(error)
        if not format_ and path.suffix not in {".hcl", ".json"}:
            reason += " (read as JSON, because the extension is not .hcl; see -config-format)"
        raise ConfigurationError(f"failed to parse {path}: {reason}") from None


def read_json(text: str) -> dict[str, Any]:
    """Parse a JSON configuration; a blank string is an empty configuration.

    Raises:
        ValueError: `text` is malformed, for example because it is not a JSON object.

    >>> read_json('{"ports": {"http": 80.0, "dns": null}}')
    {'ports': {'http': 80}}
    """
    content = json.loads(text.strip() or "{}")
    if not isinstance(content, dict):
        raise ValueError("the top-level value is not an object")  # noqa: TRY004 (the text is wrong, not its type)
    return _fields(content)


def read_hcl(text: str) -> dict[str, Any]:
    """Parse an HCL configuration.

    Raises:
        ValueError: `text` is malformed, for example because it is not HCL.

    >>> read_hcl('ports { http = 1 } service { name = "a" }')
    {'ports': {'http': 1}, 'service': [{'name': 'a'}]}
    >>> read_hcl('dns_config { service_ttl { "*" = "5s" } }')
    {'dns_config': {'service_ttl': {'*': '5s'}}}
    """
    return _fields(_decoded(read_items(text, _DEPTH_MAX, universal=True)))


def _decoded(items: tuple[Item, ...]) -> dict[str, Any]:
    """Convert parsed HCL items to a dictionary; each block name maps to a list of its blocks."""
    found: dict[str, Any] = {}
    for item in items:
        value = _plain(item.value)
        _add(found, item.name, [value] if isinstance(value, dict) else value)
    return found


def _plain(value: Value) -> Any:
    if isinstance(value, tuple):
        return _decoded(value)
    return [_plain(item) for item in value] if isinstance(value, list) else value


def _add(found: dict[str, Any], name: str, value: Any) -> None:
    """Set `found[name]` to `value`; if the old value and `value` are lists, concatenate them."""
    known = found.get(name)
    both_lists = isinstance(known, list) and isinstance(value, list)
    found[name] = known + value if both_lists else value


def _joined(value: Any, path: str) -> Any:
    """Normalise a parsed configuration value.

    Repeated HCL blocks are parsed as a list of objects. Such a list is merged into one object, with
    two exceptions. For a block that may be repeated (`_LISTS`), the list is kept. For a block that
    must not be repeated (`_SINGLE`), several objects raise `ValueError`.

    A float without a fractional part becomes an integer.

    Args:
        value: The value.
        path: The value's dotted configuration key in lower case, such as `service.checks`.
    """
    if isinstance(value, float) and value.is_integer():
        return int(value)
    values = [value] if isinstance(value, dict) else value
    if not isinstance(values, list):
        return value
    if not values or not all(isinstance(item, dict) for item in values):
        return [_joined(item, path) for item in values if item is not None]
    if path in _LISTS:
        return [_fields(item, path) for item in values]
    if len(values) > 1 and path in _SINGLE:
        raise ValueError(
            f"{path} is defined {len(values)} times: for several checks, use checks = [ ... ]"
        )
    joined: dict[str, Any] = {}
    for item in values:
        for name, content in item.items():
            _add(joined, name, content)
    return _fields(joined, path)


def _fields(content: Mapping[str, Any], path: str = "") -> dict[str, Any]:
    """Return a copy of a configuration object, with each value normalised by `_joined`.

    For example, repeated HCL blocks are merged. Null fields are omitted, as in Consul.
    """
    return {
        name: _joined(value, f"{path}.{name}".lower().removeprefix("."))
        for name, value in content.items()
        if value is not None
    }
