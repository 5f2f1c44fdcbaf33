"""Readiness notifications for systemd."""

from __future__ import annotations

import os
import socket
from contextlib import suppress

from shoal.base.platforms import unix_socket


def notify(state: str) -> None:
    """Send a notification such as "READY=1" to systemd, if `NOTIFY_SOCKET` is set."""
    place = os.environ.get("NOTIFY_SOCKET", "")
    if place:
        with suppress(OSError), unix_socket(socket.SOCK_DGRAM) as sending:
            sending.sendto(state.encode(), place.replace("@", "\0", 1))
