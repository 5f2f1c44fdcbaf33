"""A server's ID and bootstrap state, which must last exactly as long as its log."""

from __future__ import annotations

from hashlib import blake2b
from random import Random
from typing import Final, NamedTuple, Protocol, runtime_checkable

from raft.arguments import check_type
from raft.callbacks import check_finished, check_plain_methods
from raft.discovery.bootstrap import BootstrapState, Promise
from raft.discovery.peers import BACKUP_DIGITS, server_name
from raft.membership.changes import ID_BYTES_MAX, MEMBERS_MAX
from raft.stored import Stored

_RANDOM_BYTES: Final = 6
_NAME_BYTES_MAX: Final = ID_BYTES_MAX - 1 - 2 * _RANDOM_BYTES


@runtime_checkable
class DiscoveryStorage(Protocol):
    """A log storage that also keeps one small value, as `raft.wal.WalStorage` does."""

    def load(self) -> Stored:
        """Return the stored log."""

    def load_discovery(self) -> bytes | None:
        """Return the value that was saved last, or None."""

    def save_discovery(self, data: bytes, /) -> object:
        """Replace the value atomically; it must be durable when this returns."""


class Identity(NamedTuple):
    state: BootstrapState
    has_log: bool = False  # reveals a log that was deleted without this record

    def save(self, storage: DiscoveryStorage) -> None:
        result = storage.save_discovery(bytes([self.has_log]) + self.state.encode())
        check_finished(result, "save_discovery")


def check_storage(storage: object) -> DiscoveryStorage:
    if storage is None:
        raise ValueError(
            "discovery needs a storage for the server's ID and promises: pass the same one to"
            " `server_id` and, as `storage=`, to the server"
        )
    if not isinstance(storage, DiscoveryStorage):
        raise TypeError(
            "the storage must have the methods `load`, `load_discovery` and `save_discovery`, but"
            f" {type(storage).__name__} does not"
        )
    check_plain_methods(storage, "load", "load_discovery", "save_discovery")
    return storage


def load_identity(storage: DiscoveryStorage) -> Identity | None:
    if not (data := storage.load_discovery()):
        return None
    try:
        return Identity(BootstrapState.decode(data[1:]), bool(data[0]))
    except (ValueError, TypeError) as error:
        raise ValueError("`load_discovery` returned damaged data") from error


def server_id(name: str, storage: DiscoveryStorage, rng: Random) -> str:
    """Return the ID of the server that owns `storage`: its name, a dot and random digits.

    An empty storage gets a new ID, so a server that has lost its disk cannot vote twice in a term.

    Args:
        name: Unique in the cluster and the same at every start; at most 242 bytes.
        storage: The server's storage.
        rng: The source of the digits: `Random()` in production.

    Raises:
        ValueError: The storage belongs to another name, or has a log but no ID.
    """
    check_type(name, str, "name")
    check_type(rng, Random, "rng")
    if not 0 < (size := len(name.encode())) <= _NAME_BYTES_MAX:
        raise ValueError(f"name must have 1 to {_NAME_BYTES_MAX} bytes, not {size}")
    identity = load_identity(check_storage(storage))
    is_empty = not storage.load().hard_state.term
    if identity is not None and not (identity.has_log and is_empty):
        if (owner := server_name(identity.state.id)) != name:
            raise ValueError(f"the storage belongs to the server {owner!r}, not to {name!r}")
        return identity.state.id
    if not is_empty:
        raise ValueError(
            "the storage has a log but no server ID: to use discovery, restore a backup into a new"
            " cluster with empty storages"
        )
    # The other inputs help if `rng` has the same seed at every start.
    seed = repr((rng.getrandbits(64), getattr(storage, "log_id", b""), identity))
    state = BootstrapState(
        f"{name}.{blake2b(seed.encode(), digest_size=_RANDOM_BYTES).hexdigest()}"
    )
    Identity(state).save(storage)
    if load_identity(storage) != Identity(state):
        raise ValueError("`load_discovery` did not return the value passed to `save_discovery`")
    return state.id


def restore_announcement(name: str) -> str:
    """Return a sample of a server's longest announcement: its promise to restore a backup."""
    id_ = f"{name}.{bytes(_RANDOM_BYTES).hex()}"
    promise = Promise(ballot=10**12, servers=(id_,), backup="0" * BACKUP_DIGITS)
    return BootstrapState(id_, (promise,)).describe(MEMBERS_MAX, is_led=False).announcement
