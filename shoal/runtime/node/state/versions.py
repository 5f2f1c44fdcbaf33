"""The store versions: what each one changes in the replicated state and its results.

Every server must compute the same result for a log entry, whatever its release. A change to a
replicated result or format therefore goes into the row of the unreleased version, and the code
reads it from `Replica.rules`. Released rows never change, because their logs are still replayed.
A new `kvstore` command needs no field here: it declares its feature level with `since=`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from attrs import evolve, field, frozen

from kvstore.config import Config
from shoal.runtime.node.state.limits import HISTORY_BYTES, RESPONSE_BYTES


@frozen(kw_only=True)
class Version:
    """The rules of one store version. A field's default is the behaviour of version 1."""

    #: The first release that supports the version.
    release: str
    #: The highest `kvstore` feature level. Each version has a higher one than the last.
    feature_level: int
    #: The `Config` fields that a `Node`'s store takes when it first reaches this version.
    defaults: Mapping[str, Any] = field(factory=dict)
    #: The size in bytes of the responses that a `Node` caches for retries; None for no limit.
    response_bytes: int | None = None
    #: Whether a `Node`'s leader sets the quota and the history size.
    has_limits: bool = False
    #: Whether every server applies a revision skip.
    has_skip: bool = False
    #: Whether a replicated object can be deleted.
    deletes_objects: bool = False
    #: Whether a log entry may hold a batch of commands.
    has_batches: bool = False
    #: Consul: whether a restore keeps indexes increasing, and the blocking indexes cover records.
    consul_covers_records: bool = False
    #: Consul: whether a prepared query that drops its session outlives that session.
    consul_detaches_queries: bool = False
    #: ZooKeeper: whether the leader may raise the format of the state.
    zookeeper_upgrades_format: bool = False


_V1: Final = Version(release="0.3.3", feature_level=2)
_V2: Final = evolve(
    _V1,
    release="0.4.0",
    feature_level=3,
    defaults={"history_bytes": HISTORY_BYTES, "soft_quotas": True},
    response_bytes=RESPONSE_BYTES,
    has_limits=True,
    has_skip=True,
    consul_covers_records=True,
    consul_detaches_queries=True,
    zookeeper_upgrades_format=True,
)
_V3: Final = evolve(
    _V2,
    release="0.5.0",
    feature_level=4,
    defaults={},
    deletes_objects=True,
    has_batches=True,
)

#: The version of a cluster that has not activated any.
INITIAL: Final = 1

#: The store versions that this release supports.
VERSIONS: Final = {1: _V1, 2: _V2, 3: _V3}

#: A range in stored control records. It is never activated, and must stay hidden.
COMPLETE: Final = "store.complete"


def upgraded(config: Config, version: int, *, with_defaults: bool) -> Config:
    """Return `config` at `version`, with the defaults of each version that it had not reached.

    >>> small = upgraded(Config(), 2, with_defaults=True)
    >>> upgraded(evolve(small, history_bytes=7), 3, with_defaults=True).history_bytes
    7
    """
    for number in range(2, version + 1):
        row = VERSIONS[number]
        if config.feature_level < row.feature_level:
            defaults = row.defaults if with_defaults else {}
            config = evolve(config, feature_level=row.feature_level, **defaults)
    return config
