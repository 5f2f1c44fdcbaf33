"""The keys and values of `zoo.cfg`, validated against the known settings in `table.py`."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from shoal.base.parsing.text import read_text_file
from shoal.errors import CannotStart, describe_os_error
from shoal.runtime.servers.zookeeper.configuration.table import OFF, Treatment, find_setting

PORT_MAX: Final = 65_535

#: The prefix of ZooKeeper's system properties, which is optional in `zoo.cfg`.
_PREFIX: Final = "zookeeper."

#: Unknown keys with these prefixes are never rejected, because plugins define such keys.
_EXTENSIBLE: Final = (_PREFIX, "admin.", "metricsProvider.", "ssl.quorum.")


#: ZooKeeper ignores keys with the prefix `zookeeper.` in `zoo.cfg`. This server applies such keys,
#: but ignores the keys that match this pattern, because applying them would grant access that
#: ZooKeeper does not grant with the same file.
_GRANTING: Final = re.compile(r"zookeeper\.(skipACL|admin\..*|.*\.super(Digest|User))")

#: An escape sequence. The first group is a Unicode escape, which is either a surrogate pair or a
#: single code unit that is not a surrogate. The second group is any other escaped character.
_ESCAPE: Final = re.compile(
    r"(\\u[dD][89abAB][0-9a-fA-F]{2}\\u[dD][c-fC-F][0-9a-fA-F]{2}"
    r"|\\u(?![dD][89a-fA-F])[0-9a-fA-F]{4})|\\(.)"
)


class ConfigurationError(CannotStart):
    """The configuration is invalid; the message names the setting or the file."""


def read_properties(text: str) -> dict[str, str]:
    r"""Return the keys and values of a Java properties file.

    `\uXXXX` escapes are decoded. In any other escape sequence, only the backslash is removed. This
    differs from Java for `\t`, `\n`, `\r`, `\f` and malformed `\u` escapes, and preserves the
    meaning of the paths and passwords in existing Shoal configurations.

    >>> read_properties("# a \\\ntickTime = 2000\r\nserver.1=a:2888:\\\n  3888")
    {'tickTime': '2000', 'server.1': 'a:2888:3888'}
    """
    found: dict[str, str] = {}
    without_comments = re.sub(r"(?m)^[ \t]*[#!].*", "", text)
    joined = re.sub(r"(\\\\)|\\\r?\n[ \t]*", r"\1", without_comments)
    for line in map(str.strip, joined.splitlines()):
        if line:
            key, *value = re.split(r"(?<!\\)[ \t]*[=: \t][ \t]*", line, maxsplit=1)
            found[_ESCAPE.sub(_unescape, key)] = _ESCAPE.sub(_unescape, "".join(value)).strip()
    return found


def _unescape(escape: re.Match[str]) -> str:
    """Return the character that a match of `_ESCAPE` stands for."""
    if escape[1]:
        return bytes.fromhex(escape[1].replace("\\u", "")).decode("utf-16-be")
    return escape[2]


def read_text(path: Path) -> str:
    """Return the content of a UTF-8 file.

    Raises:
        ConfigurationError: The file cannot be read.
    """
    try:
        return read_text_file(path)
    except (OSError, ValueError) as error:
        raise ConfigurationError(f"can't read {path}: {describe_os_error(error)}") from error


def system_properties(environment: Mapping[str, str]) -> dict[str, str]:
    """Return ZooKeeper's `-D` options among those that `zkServer.sh` would pass to Java.

    An ignored setting keeps its prefix, for the warning that names it.

    >>> system_properties({"JVMFLAGS": "-Xmx1g -Dzookeeper.skipACL=yes -Dfile.encoding=UTF-8"})
    {'skipACL': 'yes'}
    """
    found = {}
    for variable in ("SERVER_JVMFLAGS", "JVMFLAGS"):
        try:
            words = shlex.split(environment.get(variable, ""))
        except ValueError as error:
            raise ConfigurationError(f"can't parse {variable}: {error}") from error
        for word in words:
            key, _, value = word.removeprefix("-D").partition("=")
            name = key.removeprefix(_PREFIX)
            setting = find_setting(name)
            if word.startswith("-D") and (setting or key != name):
                is_ignored = setting is None or setting.treatment is Treatment.NO_EFFECT
                found[key if is_ignored else name] = value
    return found


def parse_int(key: str, text: str) -> int:
    """Parse a decimal or hexadecimal integer; if `text` is invalid, the error names `key`."""
    try:
        return int(text, 16 if text.lower().startswith("0x") else 10)
    except ValueError:
        raise ConfigurationError(f"{key} must be a whole number, not {text!r}") from None


class Values:
    """Typed access to the supported settings. Invalid values raise `ConfigurationError`.

    Args:
        given: The keys and values from `zoo.cfg` and from system properties.
        folder: The directory of `zoo.cfg`.
        strict: Whether an unknown key is an error instead of a warning.

    Attributes:
        warnings: Warnings about the settings, which the server logs at startup.

    Raises:
        ConfigurationError: A key enables an unsupported feature, or is unknown and `strict` is set.
    """

    def __init__(self, given: Mapping[str, str], folder: Path, *, strict: bool) -> None:
        self.folder = folder
        self._strict = strict
        self._ignored: list[str] = []
        self._unread: dict[str, str] = {}  # maps a name to its spelling
        self.warnings: list[str] = []
        self._supported: dict[str, str] = {}
        self.add(given)

    def add(self, given: Mapping[str, str]) -> None:
        """Validate the settings in `given`, and store the settings that this server supports."""
        for key, value in given.items():
            name = key.removeprefix(_PREFIX)
            setting = find_setting(name)
            if setting is None:
                if self._strict and not key.startswith(_EXTENSIBLE):
                    raise ConfigurationError(f"{key} is not a known ZooKeeper setting")
                self.warnings.append(f"{key} is unknown and has no effect")
            elif setting.treatment is Treatment.SUPPORTED:
                if _GRANTING.fullmatch(key):
                    self.warnings.append(f"{key} has no effect; in zoo.cfg, write {name} instead")
                elif key == name or name not in given:
                    self._supported[name], self._unread[name] = value, key
                elif value != given[name]:
                    self.warnings.append(
                        f"{key} has no effect, because zoo.cfg or a -D option also sets {name}"
                    )
            elif setting.treatment is Treatment.REJECTED and value.lower() not in OFF:
                raise ConfigurationError(f"{key} is not supported: {setting.note}")
            else:
                self._ignored.append(key)

    @property
    def ignored(self) -> list[str]:
        """The known keys without effect, such as a key store that no TLS port has read."""
        return [*self._ignored, *self._unread.values()]

    def text(self, key: str) -> str:
        """Return the value of the setting `key` as a string, or "" if the key is absent."""
        self._unread.pop(key, None)
        return self._supported.get(key, "")

    def below(self, prefix: str) -> dict[str, str]:
        """Return the supported settings whose keys start with `prefix`, with their values."""
        return {key: self.text(key) for key in self._supported if key.startswith(prefix)}

    def words(self, key: str) -> tuple[str, ...]:
        """Return the items of a setting whose value is a comma-separated list."""
        return tuple(self.text(key).replace(",", " ").split())

    def number(self, key: str, default: int, *, least: int = -1) -> int:
        """Return the setting `key` as an integer, or `default` if the key is absent.

        A value below `least` raises `ConfigurationError`. If `least` is -1 or less, a value of -1
        also selects `default`.
        """
        text = self.text(key)
        value = parse_int(key, text) if text else default
        if value < least:
            raise ConfigurationError(f"{key} must be {least} or more, not {value}")
        return default if value == -1 else value

    def port(self, key: str, default: int) -> int:
        """Return the setting `key` as a port number; an absent key or -1 gives `default`."""
        value = self.number(key, default)
        if value > PORT_MAX:
            raise ConfigurationError(f"{key} must be {PORT_MAX} or less, not {value}")
        return value

    def flag(self, key: str, *, default: bool = False) -> bool:
        """Return the setting `key` as a boolean, or `default` if the key is absent or empty."""
        text = self.text(key).lower()
        if text not in {"", "true", "false"}:
            raise ConfigurationError(f"{key} must be true or false, not {text!r}")
        return text == "true" if text else default

    def path(self, key: str) -> Path | None:
        """Return the path in a setting, or None if the setting is absent or empty.

        A relative path is resolved against the working directory. If nothing exists there, but the
        path exists under the directory of `zoo.cfg`, the second location is returned.
        """
        text = self.text(key)
        if not text:
            return None
        beside = self.folder / text
        return beside if beside.exists() and not Path(text).exists() else Path(text)
