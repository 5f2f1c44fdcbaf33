"""Agent settings."""

from __future__ import annotations

from typing import Any

SERVERS = "00000000-0000-4000-8000-000000000001"


def settings(**more: Any) -> dict[str, Any]:
    """Return settings of access control, as a leader writes them."""
    usual = {"Enabled": True, "DefaultPolicy": "deny", "KeyListPolicy": False, "Datacenter": "dc1"}
    return {**usual, "Secret": SERVERS, "CoverRecords": True, **more}
