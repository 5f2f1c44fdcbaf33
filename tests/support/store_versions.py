"""Servers that support only earlier store versions."""

from shoal.runtime.node.state.versions import VERSIONS


def support_up_to(version, monkeypatch):
    """Make servers in this process support no store version after `version`."""
    for later in range(max(VERSIONS), version, -1):  # so that `undo` restores them in order
        monkeypatch.delitem(VERSIONS, later)
