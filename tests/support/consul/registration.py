"""Catalog registration."""

from __future__ import annotations

from typing import Any

from shoal.runtime.servers.consul.state import catalog
from tests.runtime.consul.replica import State


def register(state: State, node: str, **more: Any) -> None:
    state.write(catalog.register, {"Node": node, "Address": "10.0.0.1", **more}, "dc1")
