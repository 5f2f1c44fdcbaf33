"""Logs written by older dialects give the same state when replayed as documented."""

from __future__ import annotations

import re
from ast import literal_eval

import attrs
import pytest

from kvstore import Put, Store, decode_command, encode_command
from kvstore.config import Config
from kvstore.dialects import consul, etcd, zookeeper
from kvstore.dialects.consul import Consul
from tests.manual import page

MANUAL = page("reference/old-releases.md")

#: Entries of commit 320344f: a key is written, locked, written by a non-holder, and unlocked.
LOCKED = """
    960101c0c0a161c40131
    990120c0c0c0c0a772656c65617365cd3a98c41aa66e6f64653a6eb2636865636b3a6e2f736572664865616c7468
    980106c0c0a161b030303030303030303030303030303032c4013200
    960101c0c0a161c40133
    980107c0c0a161b030303030303030303030303030303032c4013400
"""


def former(name: str, config: Config) -> Config:
    """Return the configuration that the manual's table gives for a façade."""
    (text,) = re.findall(
        rf"^\| `{name}` \| `attrs.evolve\(CONFIG, (.+)\)` \|$", MANUAL, re.MULTILINE
    )
    changes = {key: literal_eval(value) for key, value in re.findall(r"(\w+)=(\w+)", text)}
    return attrs.evolve(config, **changes)


def replay(config: Config, entries: list[bytes]) -> Store:
    store = Store(config)
    for entry in entries:
        command, now, actor = decode_command(entry)
        store.apply(command, now=now, actor=actor)
    return store


@pytest.mark.parametrize(("is_former", "locks"), [(True, 1), (False, 0)])
def test_locks_are_counted_as_they_were(is_former: bool, locks: int) -> None:
    config = former("consul", consul.CONFIG) if is_former else consul.CONFIG
    store = replay(config, [*map(bytes.fromhex, LOCKED.split())])

    (pair,) = Consul(store).kv_get("a")[1]
    assert (pair.value, pair.lock_index) == (b"4", locks)


@pytest.mark.parametrize("facade", [etcd, zookeeper], ids=["etcd", "zookeeper"])
def test_a_key_that_was_refused_is_refused_again(facade: object) -> None:
    name, config = facade.__name__.rpartition(".")[2], facade.CONFIG  # type: ignore[attr-defined]
    long = [encode_command(Put("k" * 70_000, b""))]

    assert replay(former(name, config), long).get("k" * 70_000) is None
    assert replay(config, long).get("k" * 70_000) is not None
