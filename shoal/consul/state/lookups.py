"""In-memory secondary indexes, which find records by name or by service.

The indexes are not part of the replicated state. Each server builds the index of a directory at the
first lookup in that directory, and then updates the index as the directory changes. Existing data
therefore needs no migration, and servers of different versions have the same replicated state.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, TypeAlias

from kvstore.change import CHANGED_KEY, NEW, OLD, Change
from kvstore.entry import KEY, VALUE
from kvstore.entry import Record as Row
from kvstore.keys import VISIBLE
from kvstore.store import Store
from shoal.consul.state.tree import Record, decode, path, table_of

#: Maps a lower-case index key to the keys of the matching records. No entry is empty.
_Index: TypeAlias = dict[str, dict[str, None]]

#: The index key of prepared query templates, which match names other than their own.
TEMPLATE: Final = "\0template"

#: For each table, the function that returns a record's case-insensitive index key.
_TEXTS: Final[Mapping[str, Callable[[Record], Any]]] = {
    "checks": lambda check: check["ServiceID"],
    "policies": lambda policy: policy["Name"],
    "queries": lambda query: TEMPLATE if query["Template"]["Type"] else query["Name"],
    "roles": lambda role: role["Name"],
    "sessions": lambda session: session["Node"],
}


def text_of(table: str, record: Record) -> str:
    """Return the value under which a record is indexed, in lower case.

    >>> text_of("policies", {"Name": "Team-A"})
    'team-a'
    """
    return str(_TEXTS[table](record)).lower()


class Lookups:
    """The indexes of one store.

    Args:
        store: The store; `follow` must be called for every change to the store.
    """

    def __init__(self, store: Store) -> None:
        self._store = store
        self._indexes: dict[str, _Index] = {}

    def keys(self, text: str, table: str, *names: str) -> Iterable[str]:
        """Return the store keys of the records whose lookup value (see `text_of`) is `text`.

        Only the directory that `table` and `names` identify is searched. Case is ignored.
        """
        directory = path(table, *names, "")
        index = self._indexes.get(directory)
        if index is None:
            index = {}
            for row in self._store.records(directory):
                _add(index, table, row)
            if index:
                self._indexes[directory] = index
        return index.get(text.lower(), ())

    def follow(self, changes: Iterable[Change]) -> None:
        """Update the indexes with the store's changes."""
        if not self._indexes:
            return
        for change in changes:
            key = change[CHANGED_KEY]
            directory = key[: key.rfind("/") + 1] if key < VISIBLE else ""
            index = self._indexes.get(directory)
            if index is not None:
                table = table_of(key)
                if (old := change[OLD]) is not None:
                    _remove(index, table, old)
                if (new := change[NEW]) is not None:
                    _add(index, table, new)
                if not index:
                    del self._indexes[directory]


def _text(table: str, row: Row) -> str:
    try:
        return text_of(table, decode(row[VALUE]))
    except (KeyError, TypeError, ValueError):  # a malformed record from a foreign snapshot
        return ""


def _add(index: _Index, table: str, row: Row) -> None:
    index.setdefault(_text(table, row), {})[row[KEY]] = None


def _remove(index: _Index, table: str, row: Row) -> None:
    text = _text(table, row)
    keys = index[text]
    del keys[row[KEY]]
    if not keys:
        del index[text]
