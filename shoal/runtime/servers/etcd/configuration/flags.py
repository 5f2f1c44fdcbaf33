"""Reads etcd's settings from flags (`--data-dir`), variables (`ETCD_DATA_DIR`) or a file.

If a configuration file is given, all other flags and environment variables are ignored, as in etcd.
Otherwise a flag takes precedence over an environment variable. An empty environment variable, or an
empty value in the file, is treated as unset.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

import yaml

from shoal.base.parsing.text import read_text_file
from shoal.runtime.servers.etcd.configuration.table import (
    FEATURE_GATES,
    GATE_GROUPS,
    SETTINGS,
    Support,
)

_EXPERIMENTAL: Final = "experimental-"

_UNKNOWN: Final = "neither etcd 3.5 nor 3.6 documents the setting"

#: `ETCD_...` variables that are not settings. Kubernetes sets them for a service named `etcd`.
_OTHERS: Final = re.compile(r"ETCD_(PORT|SERVICE_(HOST|PORT))(_.*)?|ETCD_UNSUPPORTED_ARCH")


class ConfigurationError(ValueError):
    """A setting is invalid; the message names the setting."""


class Given(dict[str, str]):
    """Settings by flag name, with their origins.

    Attributes:
        written: The name under which the user gave each setting.
        skipped: The names that were given but not read, each with the reason.
        is_from_file: Whether the settings come from a configuration file.
    """

    def __init__(self, values: Mapping[str, str] | None = None) -> None:
        super().__init__(values or {})
        self.written: dict[str, str] = {}
        self.skipped: dict[str, str] = {}
        self.is_from_file = False

    def add(self, name: str, written: str, text: str) -> None:
        self[name], self.written[name] = text, written

    def spelling(self, name: str) -> str:
        return self.written.get(name, f"--{name}")


def read_settings(arguments: Sequence[str], environment: Mapping[str, str]) -> Given:
    """Return the settings from the command line, environment or file.

    Raises:
        ConfigurationError: The command line is malformed, or the file is unreadable or malformed.
    """
    given = Given()
    for name in (prefix + name for name in SETTINGS for prefix in (_EXPERIMENTAL, "")):
        if text := environment.get(_variable(name)):
            given.add(_current(name), _variable(name), text)
    for name, text in _flags(arguments):
        given.add(_current(name), f"--{name}", text)
    if not (path := given.pop("config-file", "")):
        return given
    from_file = _file(path)
    for name in given:
        from_file.skipped[given.spelling(name)] = "only the configuration file is read"
    return from_file


def effective(given: Given) -> tuple[dict[str, str], dict[str, str]]:
    """Return the applied settings by flag name, and the reason for each ignored one by spelling.

    Raises:
        ConfigurationError: A setting is unknown or enables a feature that Shoal rejects, or
            `--feature-gates` is malformed. Unknown `experimental-` flags and unknown feature gates
            are ignored instead.
    """
    working, ignored = {}, dict(given.skipped)
    for key, text in (_gates(given.get("feature-gates", "")) | given).items():
        name = _current(key)
        setting, written = SETTINGS.get(name), given.spelling(name)
        if setting is None:
            if not name.startswith((_EXPERIMENTAL, "feature-gates=")):
                raise ConfigurationError(f"flag provided but not defined: -{name}")
            ignored[written] = _UNKNOWN
        elif setting.support is Support.WORKS:
            working[name] = text
        elif setting.support is Support.NO_EFFECT:
            ignored[written] = setting.note
        elif is_on(text):
            raise ConfigurationError(f"{written} is not supported: {setting.note}")
    return working, ignored


def is_on(text: str) -> bool:
    return text.lower() not in ("", "false", "f", "0", "off")


def unknown_variables(environment: Mapping[str, str]) -> str:
    """Return the `ETCD_...` variables that match no setting, as a comma-separated string.

    Variables that match `_OTHERS`, such as the variables that Kubernetes sets, are omitted.
    """
    known = {_variable(prefix + name) for name in SETTINGS for prefix in (_EXPERIMENTAL, "")}
    return ", ".join(
        name
        for name in sorted(environment)
        if name.startswith("ETCD_") and name not in known and not _OTHERS.fullmatch(name)
    )


def _current(name: str) -> str:
    """Return `name` without the prefix `experimental-`, if the shorter name is in `SETTINGS`.

    Otherwise return `name` unchanged.
    """
    short = name.removeprefix(_EXPERIMENTAL)
    return short if short in SETTINGS else name


def _gates(text: str) -> dict[str, str]:
    """Convert the value of `--feature-gates` to a dictionary of the equivalent settings."""
    defaults: dict[str, str] = {}
    settings = {}
    for gate in filter(None, text.replace(" ", "").split(",")):
        name, _, value = gate.partition("=")
        if not value and name in FEATURE_GATES:  # an unknown gate is only logged
            raise ConfigurationError(f"--feature-gates: {gate!r} must be NAME=true or NAME=false")
        if value and name in GATE_GROUPS:
            defaults |= {FEATURE_GATES[each]: value for each in GATE_GROUPS[name]}
        else:
            settings[FEATURE_GATES.get(name, f"feature-gates={name}")] = value
    return defaults | settings


def _variable(name: str) -> str:
    """Return the name of the environment variable that corresponds to a flag."""
    return f"ETCD_{name.upper().replace('-', '_')}"


def _flags(arguments: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Parse flags in the syntax of Go's `flag` package; reject any argument that is not a flag."""
    words = deque(arguments)
    while words:
        word = words.popleft()
        if not word.startswith("-") or word in ("-", "--"):
            raise ConfigurationError(f"{word!r} is not a valid flag")
        written, has_value, value = word.lstrip("-").partition("=")
        name = _current(written)
        if not has_value:
            if name in SETTINGS:
                is_switch = SETTINGS[name].is_switch
            else:  # an unknown flag must not consume the next flag as its value
                is_switch = not words or re.match("--?[a-z]", words[0]) is not None
            if not is_switch and not words:
                raise ConfigurationError(f"flag needs an argument: -{name}")
            value = "true" if is_switch else words.popleft()
        yield written, value


def _file(path: str) -> Given:
    """Return the settings of a YAML file. As in etcd, an unknown key is not an error."""
    try:
        found = yaml.safe_load(read_text_file(path))
    except OSError as error:
        raise ConfigurationError(f"can't read --config-file {path!r}: {error.strerror}") from error
    except (yaml.YAMLError, ValueError) as error:
        raise ConfigurationError(f"--config-file {path!r} is not YAML: {error}") from error
    if not isinstance(found, dict | None):
        raise ConfigurationError(f"--config-file {path!r} must contain a YAML mapping")
    given = Given()
    given.is_from_file = True
    for name, written, value in _entries(found or {}):
        if not (text := _text(name, value)):
            continue
        if name == "config-file":
            given.skipped[written] = "a configuration file cannot include another"
        elif name in SETTINGS:
            given.add(name, written, text)
        else:
            given.skipped[written] = _UNKNOWN
    return given


def _entries(content: Mapping[Any, Any]) -> Iterator[tuple[str, str, Any]]:
    """Yield the flag name, the spelling and the value of each key. Keys are case-insensitive."""
    for key, value in content.items():
        name = str(key).lower()
        if name not in _SECTIONS:
            yield _current(name), str(key), value
        elif isinstance(value, dict | None):
            for inner, each in (value or {}).items():
                short = str(inner).lower()
                yield _SECTIONS[name][short.startswith("allowed-")] + short, f"{key}.{inner}", each
        else:
            raise ConfigurationError(f"{key} must contain a YAML mapping")


#: For each nested section of the YAML configuration file, the two prefixes that turn the section's
#: keys into flag names. The second prefix is for keys that start with `allowed-`, and the first is
#: for all other keys.
_SECTIONS: Final = {
    "client-transport-security": ("", "client-cert-"),
    "peer-transport-security": ("peer-", "peer-cert-"),
    "socket-options": ("socket-", "socket-"),
}


def _text(name: str, value: Any) -> str:
    """Convert a YAML configuration value to a flag's string form; return "" for an empty value."""
    if value is None or value == {}:
        return ""
    if isinstance(value, float) and value.is_integer():  # Helm writes 8 GiB as 8.589934592e+09
        value = int(value)
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, list):
        return ",".join(map(str, value))
    is_duration = name in SETTINGS and re.fullmatch(r"\d+[smh]", SETTINGS[name].default)
    return f"{value}ns" if is_duration and isinstance(value, int) else str(value)
