"""The schedule of automatic compaction."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

import pytest

from shoal.runtime.servers.etcd.configuration.retention import read_retention
from shoal.runtime.servers.etcd.services.compaction import compact_always


@pytest.mark.parametrize(
    ("retention", "interval"), [("1ns", 0.1), ("1ms", 0.1), ("5s", 0.5), ("24", 360.0)]
)
def test_the_compaction_interval_has_a_minimum_and_a_maximum(
    monkeypatch: pytest.MonkeyPatch, retention: str, interval: float
) -> None:
    intervals = []

    async def sleep(seconds: float) -> None:
        intervals.append(seconds)
        raise asyncio.CancelledError

    monkeypatch.setattr(asyncio, "sleep", sleep)
    backend: Any = SimpleNamespace(etcd=SimpleNamespace(revision=1))

    with suppress(asyncio.CancelledError):
        asyncio.run(compact_always(backend, read_retention("periodic", retention)))

    assert intervals == [interval]
