"""Writes to the replicated state."""

from __future__ import annotations

from typing import Any

from shoal.runtime.servers.consul.state import keys
from tests.runtime.consul.replica import State


def put(state: State, key: str, value: bytes = b"v", **options: Any) -> Any:
    given = {"flags": 0, "cas": None, "acquire": None, "release": None} | options
    return state.write(keys.put, key, value, *given.values())
