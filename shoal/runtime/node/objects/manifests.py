"""What each server publishes about its replicated objects.

A manifest is stored under an internal key, so the leader knows a voter's classes even while that
voter is down. It is a map whose empty name holds the `_Groups` as JSON. In data of Shoal 0.4, it
maps each object's name to its signatures, or to the reason why the server cannot run it.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import Final, TypeAlias

import msgspec

from kvstore.config import Config
from kvstore.store import Store
from raft.discovery.peers import server_name
from shoal.runtime.node.objects.contracts import Code, Command, Contract
from shoal.runtime.node.objects.fingerprints import differ
from shoal.runtime.node.objects.messages import Body

#: The key prefix of the manifests. The rest of each key is a server ID.
MANIFESTS: Final = "\0shoal/objects/servers/"

#: The prefix of the store keys that mark each replicated object that has received a command. Shoal
#: 0.1 preserves these keys but omits the objects from its snapshots, so the keys reveal that an
#: object's state was lost.
IN_USE: Final = "\0shoal/objects/used/"

_SIZE_MAX: Final = Config().value_size_max
_PROBLEM_MAX: Final = 600


class Signature(msgspec.Struct, array_like=True, frozen=True):
    """A method, as Shoal 0.4 describes it. Shoal 0.3 has only the first three fields.

    Attributes:
        version: The version that the class declares.
        since: The lowest version whose fingerprint is compared with this one.
    """

    writes: bool
    parameters: tuple[str, ...]
    required: tuple[str, ...]
    fingerprint: str = ""
    version: int = 1
    since: int = 1

    def conflicts(self, fingerprints: Mapping[int, str]) -> bool:
        """Return whether a call without a contract was logged for other code."""
        since = self.version if self.version in fingerprints else self.since
        return any(
            since <= version <= self.version and differ(other, self.fingerprint)
            for version, other in fingerprints.items()
        )


class Published(msgspec.Struct, array_like=True, frozen=True, eq=False):
    """One class of one server. Instances are compared by identity, which makes them cache keys."""

    methods: dict[str, Signature]
    contract: Contract


#: By object name, the server's class, or the reason why the server cannot run the object.
Manifest: TypeAlias = Mapping[str, Published | str]

_Groups: TypeAlias = list[tuple[Published | str, list[str]]]

_DECODER: Final = msgspec.msgpack.Decoder(dict[str, dict[str, Signature] | str])


def encode_manifest(manifest: Manifest) -> bytes:
    """Encode a manifest, with shorter reasons if it would not fit in a value."""
    for limit in _PROBLEM_MAX, _PROBLEM_MAX // 10, 1:
        groups: dict[Published | str, list[str]] = {}
        for name, each in sorted(manifest.items()):
            groups.setdefault(each[:limit] if isinstance(each, str) else each, []).append(name)
        compact = {"": msgspec.json.encode(list(groups.items())).decode()}
        if len(data := msgspec.msgpack.encode(compact)) <= _SIZE_MAX:
            break
    return data


def check_size(manifest: Manifest) -> None:
    """Raise `ValueError` if a server cannot publish the manifest."""
    if (size := len(encode_manifest(manifest))) > _SIZE_MAX:
        raise ValueError(
            f"the names and classes in replicated= take {size} bytes to describe, but the limit is"
            f" {_SIZE_MAX}"
        )


@lru_cache(maxsize=32)
def _decode(data: bytes) -> Manifest | None:
    try:
        items = _DECODER.decode(data)
        if not isinstance(compact := items.get(""), str):
            return {
                name: it if isinstance(it, str) else _upgraded(it) for name, it in items.items()
            }
        groups = msgspec.json.decode(compact, type=_Groups)
    except (ValueError, msgspec.DecodeError, RecursionError):
        return None
    return {name: each for each, names in groups for name in names}


def _upgraded(methods: dict[str, Signature]) -> Published:
    commands = {}
    for name, it in methods.items():
        since = 1 if it.since == it.version else it.version  # 0.4 raises `since` if it finds guards
        if it.writes:
            commands[name] = Command((Code(it.fingerprint, it.version, since, since),))
    return Published(methods, Contract(commands))


def read_manifest(store: Store, server: str) -> Manifest | None:
    """Return a server's manifest, or None if it is missing or unreadable."""
    entry = store.get(MANIFESTS + server)
    return None if entry is None else _decode(entry.value)


def class_in(manifest: Manifest | None, server: str, name: str) -> Published | str:
    """Return a server's class of an object, or the reason why the server cannot run the object."""
    found = None if manifest is None else manifest.get(name)
    if isinstance(found, Published):
        return found
    subject = f"server {server_name(server)}"
    if manifest is None:
        return (
            f"{subject} has no replicated objects: it lacks `replicated=`, or has only just started"
        )
    if found is None:
        return f"{subject} lacks {name!r} in `replicated=`"
    return f"{subject} cannot run the object: {found}"


def find_obstacle(published: Published | str, server: str, call: Body, *, writes: bool) -> str:
    """Return why a server's class lacks a method that fits the call, or ""."""
    if isinstance(published, str):
        return published
    subject, signature = f"server {server_name(server)}", published.methods.get(call.method)
    if signature is None or signature.writes != writes:
        return f"{subject} lacks the method"
    if not set(signature.required) <= set(call.parameters) <= set(signature.parameters):
        return f"{subject} has the method with other parameters: {', '.join(signature.parameters)}"
    return ""


def keys_under(store: Store, prefix: str) -> list[str]:
    """Return the store's keys that begin with `prefix`, each with `prefix` removed."""
    return [key.removeprefix(prefix) for key in store.range(prefix).keys]
