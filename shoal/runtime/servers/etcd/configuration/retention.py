"""The retention settings of automatic compaction.

Source: etcd's documentation "Maintenance", server/etcdserver/api/v3compactor.
"""

from __future__ import annotations

from attrs import frozen

from shoal.base.parsing.durations import SECOND, parse_duration
from shoal.runtime.servers.etcd.configuration.flags import ConfigurationError


@frozen
class Retention:
    """The amount of history that compaction retains, as a number of revisions or of seconds.

    If both numbers are 0, all history is retained.
    """

    revisions: int = 0
    seconds: float = 0.0


def read_retention(mode: str, text: str) -> Retention:
    """Parse `--auto-compaction-mode` (`mode`) and `--auto-compaction-retention` (`text`).

    In `periodic` mode, a number without a unit means hours, and a negative duration is invalid. In
    `revision` mode, a negative number is returned unchanged; `make_settings` ignores that number.

    Raises:
        ConfigurationError: The mode is unknown, or the retention cannot be parsed.

    >>> read_retention("periodic", "5m"), read_retention("revision", "1000")
    (Retention(revisions=0, seconds=300.0), Retention(revisions=1000, seconds=0.0))
    """
    if mode not in ("periodic", "revision"):
        raise ConfigurationError(
            f"--auto-compaction-mode must be periodic or revision, not {mode!r}"
        )
    try:
        if mode == "revision":
            return Retention(revisions=int(text))
        is_hours = text.isascii() and text.isdecimal()
        seconds = parse_duration(f"{text}h" if is_hours else text) / SECOND
    except ValueError:
        raise ConfigurationError(
            "--auto-compaction-retention must be a number of revisions (mode revision), or a "
            f"number of hours or a duration such as 30m (mode periodic), not {text!r}"
        ) from None
    if seconds < 0:
        raise ConfigurationError(f"--auto-compaction-retention must be 0 or more, not {text!r}")
    return Retention(seconds=seconds)
