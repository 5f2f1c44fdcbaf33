"""The keys that `ClaimFirst` may claim. A client that emulates the command uses the same rules."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from kvstore.commands import KEEP, ClaimFirst, Put
from kvstore.keys import prefix_end
from kvstore.results import TxnOk

UNTIL_MAX: Final = 10**16 - 1

NOTHING_FREE: Final = TxnOk(False, ())

_SCHEDULED: Final = re.compile(r"[0-9]{16}/[0-9]+/([^/]+)")
_SCHEDULE_DIRECTORIES: Final = re.compile(r"(?:[0-9]{16}/(?:[0-9]+/)?)?")


class Lane(NamedTuple):
    """A range of keys that have names, mixed with foreign keys in subdirectories.

    Attributes:
        prefix: Ends with "/".
        until: For scheduled keys, the latest time in the range; otherwise None.

    >>> lane = Lane("jobs/")
    >>> lane.name("jobs/7"), lane.name("jobs/nested/7"), lane.next_start("jobs/nested/7")
    ('7', None, 'jobs/nested0')
    """

    prefix: str
    until: int | None = None

    @property
    def end(self) -> str | None:
        if self.until is None:
            return prefix_end(self.prefix)
        return f"{self.prefix}{self.until:016d}0"

    def name(self, key: str) -> str | None:
        """Return the name of a key under the prefix, or None if the key is foreign."""
        if self.until is None:
            rest = key[len(self.prefix) :]
            return None if "/" in rest else rest or None
        found = _SCHEDULED.fullmatch(key, len(self.prefix))
        return None if found is None else found[1]

    def time(self, key: str) -> int:
        """Return the time from which a named key may be claimed."""
        return 0 if self.until is None else int(key[len(self.prefix) :][:16])

    def next_start(self, key: str) -> str:
        """Return where a scan continues after `key`, which is past a foreign key's directory."""
        at = len(self.prefix)
        if self.until is not None:
            found = _SCHEDULE_DIRECTORIES.match(key, at)
            assert found is not None
            at = found.end()
        slash = key.find("/", at)
        return f"{key}\0" if slash < 0 else f"{key[:slash]}0"


def lanes(command: ClaimFirst, ahead: int = 0) -> list[Lane]:
    """Return the lanes of a command whose `until` is `ahead` later."""
    if command.scheduled is None:
        return [Lane(command.prefix)]
    return [Lane(command.prefix), Lane(command.scheduled, min(command.until + ahead, UNTIL_MAX))]


def common_prefix(command: ClaimFirst) -> str:
    """Return the longest prefix of all keys that decide the result of a command.

    >>> common_prefix(ClaimFirst("mail/jobs/", "mail/claims/", ""))
    'mail/'
    """
    prefixes = [command.claims, *(lane.prefix for lane in lanes(command))]
    common, last = min(prefixes), max(prefixes)
    return next((common[:at] for at, letter in enumerate(common) if letter != last[at]), common)


def claim_writes(command: ClaimFirst, key: str) -> tuple[Put, Put]:
    return (
        Put(command.claims + key.rpartition("/")[2], command.value, owner=command.session),
        Put(key, flags=KEEP, keep_value=True, force=True),
    )
