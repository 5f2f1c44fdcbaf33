"""Readiness notifications for systemd."""

from __future__ import annotations

import os
import socket
from contextlib import suppress


def notify(state: str) -> None:
    """Send a notification such as "READY=1" to systemd, if `NOTIFY_SOCKET` is set."""
    place = os.environ.get("NOTIFY_SOCKET", "")
    if place:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sending, suppress(OSError):
            sending.sendto(state.encode(), place.replace("@", "\0", 1))
