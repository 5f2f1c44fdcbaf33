"""Records which replicated objects and methods each server supports.

Each server that has replicated objects publishes a manifest under an internal key of the store. The
manifest lists the server's objects and their method signatures. The manifests are replicated, so
the leader can look up which methods a voter supports even while that voter is down. A version 0.1
server publishes no manifest.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import Final, TypeAlias

import msgspec

from kvstore.store import Store
from shoal.node.cluster.server_tag import name_in
from shoal.node.objects.definition import Signature
from shoal.node.objects.messages import Body

#: The key prefix of the manifests. The rest of each key is a server ID.
MANIFESTS: Final = "\0shoal/objects/servers/"

#: The prefix of the store keys that mark each replicated object that has received a command. Shoal
#: 0.1 preserves these keys but omits the objects from its snapshots, so the keys reveal that an
#: object's state was lost.
IN_USE: Final = "\0shoal/objects/used/"

#: Maps the name of each replicated object of a server to the object's method signatures by name, or
#: to a string that explains why the server cannot run the object.
Manifest: TypeAlias = Mapping[str, dict[str, Signature] | str]

_DECODER: Final = msgspec.msgpack.Decoder(dict[str, dict[str, Signature] | str])


@lru_cache(maxsize=32)
def _decode(data: bytes) -> Manifest | None:
    try:
        return _DECODER.decode(data)
    except (ValueError, msgspec.DecodeError):
        return None


def read_manifest(store: Store, server: str) -> Manifest | None:
    """Return a server's manifest, or None if the manifest is missing or unreadable.

    The manifest lists the replicated objects that the server supports, and their methods.
    """
    entry = store.get(MANIFESTS + server)
    return None if entry is None else _decode(entry.value)


def signature_in(manifest: Manifest | None, call: Body) -> Signature | None:
    methods = (manifest or {}).get(call.name)
    return methods.get(call.method) if isinstance(methods, dict) else None


def has_object(store: Store, server: str, name: str) -> bool:
    """Return whether `server` has published that it supports the replicated object `name`."""
    return isinstance((read_manifest(store, server) or {}).get(name), dict)


def find_obstacle(manifest: Manifest | None, server: str, call: Body, *, writes: bool) -> str:
    """Return the reason why a server cannot execute a call; "" if the server can execute it."""
    subject = f"server {name_in(server)}"
    if manifest is None:
        return f"{subject} has no replicated objects: it lacks `replicated=`, or runs version 0.1"
    methods = manifest.get(call.name)
    if methods is None:
        return f"{subject} lacks {call.name!r} in `replicated=`"
    if isinstance(methods, str):
        return f"{subject} cannot run the object: {methods}"
    signature = methods.get(call.method)
    if signature is None or signature.writes != writes:
        return f"{subject} lacks the method"
    if not set(signature.required) <= set(call.parameters) <= set(signature.parameters):
        return f"{subject} has the method with other parameters: {', '.join(signature.parameters)}"
    return ""


def keys_under(store: Store, prefix: str) -> list[str]:
    """Return the store's keys that begin with `prefix`, each with `prefix` removed."""
    return [key.removeprefix(prefix) for key in store.range(prefix).keys]
