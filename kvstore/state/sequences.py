"""Per-directory counters that generate the numeric suffixes of sequential keys.

Deleting a key does not decrease its directory's counter, so a sequential key name is never
generated twice. For comparison, ZooKeeper uses a 32-bit counter that counts every created child,
sequential or not.

A `DeleteRange` that covers a whole directory also removes the directory's counter, so that counters
do not accumulate. The store records the highest value of any removed counter, and every new counter
starts from that value.
"""

from __future__ import annotations

from typing import Final

from kvstore.keys import HIDDEN, prefix_end
from kvstore.state.ordered import OrderedKeys
from kvstore.state.tables import Table

#: The table key for the greatest counter of all deleted directories. No directory has this name.
LOST: Final = HIDDEN


class Sequences:
    """The counter of each directory: the number that its next sequential key receives.

    Attributes:
        table: The next number by directory. The highest value of any counter that was removed is
            stored under the key `LOST`; new counters start from that value.
    """

    def __init__(self) -> None:
        self.table: Table[int] = Table()
        # The directories of the table, without the root.
        self._names = OrderedKeys()

    def next(self, directory: str) -> int:
        """Return a directory's next sequence number."""
        return self.table.get(directory) or self.table.get(LOST, 0)

    def put(self, directory: str, number: int) -> None:
        """Set a directory's next sequence number; 0 removes the directory's counter."""
        is_listed = directory not in {"", LOST}
        if not number:
            if self.table.discard(directory) is not None and is_listed:
                self._names.remove(directory)
            return
        if is_listed and directory not in self.table:
            self._names.add(directory)
        self.table.assign(directory, number)

    def covered(self, low: str, high: str | None) -> list[str]:
        """Return the sorted directories that have a counter and lie entirely within a key range.

        The range extends from `low` (inclusive) to `high` (exclusive, or None for no upper bound).
        """
        root = [""] if low == "" and high is None and "" in self.table else []
        return root + [name for name in self._names.between(low, high) if _ends_by(name, high)]


def _ends_by(directory: str, high: str | None) -> bool:
    if high is None:
        return True
    end = prefix_end(directory)
    return end is not None and end <= high
