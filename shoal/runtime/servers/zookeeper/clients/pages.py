"""The admin server: serves monitoring commands as JSON, by default under `/commands/`.

Source: ZooKeeper JettyAdminServer.java, Commands.java.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from html import escape
from typing import Any, Final

from shoal.metrics.serving import OK, Page
from shoal.runtime.servers.zookeeper.clients.figures import DELETING, VERSION, Figures
from shoal.runtime.servers.zookeeper.clients.sessions import Client


def command_page(figures: Figures, path: str) -> Page:
    """Return the admin server's HTTP response for the URL `path`; no command changes state."""
    root = figures.settings.command_url
    if path.rstrip("/") == root:
        links = (f'<a href="{escape(root)}/{name}">{name}</a>\n<br/>\n' for name in _PAGES)
        return Page(OK, "".join(links), "text/html; charset=utf-8")
    if not path.startswith(f"{root}/"):
        return Page("404 Not Found", f"the commands are at {root}\n", "text/plain")
    name = path.removeprefix(f"{root}/")
    name = _OTHER_NAMES.get(name, name)
    found: dict[str, Any] = {"command": name, "error": None}
    if name not in _PAGES:
        found["error"] = f"Unknown command: {name}"
    elif name not in _ALWAYS and not figures.sessions.is_serving:
        found["error"] = "This ZooKeeper instance is not currently serving requests"
    elif name == "dump" and not figures.sessions.copy.read_gate.is_open:
        found["error"] = DELETING
    else:
        found = _PAGES[name](figures) | found
    return Page(OK, json.dumps(found, indent=2) + "\n", "application/json")


def _configuration(figures: Figures) -> dict[str, Any]:
    settings = figures.settings
    return {
        "client_port": settings.client[1],
        "data_dir": str(settings.directory),
        "tick_time": settings.tick_time,
        "max_client_cnxns": settings.per_host,
        "min_session_timeout": settings.session_min,
        "max_session_timeout": settings.session_max,
        "server_id": settings.number,
    }


def _connections(figures: Figures) -> dict[str, Any]:
    clients = sorted(figures.sessions.clients.items())
    return {"connections": [_connection(*each) for each in clients]}


def _connection(session: int, client: Client) -> dict[str, Any]:
    traffic = client.traffic
    least, average, most = traffic.latency
    return {
        "remote_socket_address": client.place,
        "outstanding_requests": traffic.outstanding,
        "packets_received": traffic.received,
        "packets_sent": traffic.sent,
        "session_id": session,
        "min_latency": least,
        "avg_latency": average,
        "max_latency": most,
    }


def _server_stats(figures: Figures) -> dict[str, Any]:
    known = figures.monitor()
    names = [
        *("packets_sent", "packets_received", "server_state", "outstanding_requests"),
        *("avg_latency", "max_latency", "min_latency", "uptime"),
    ]
    stats = {name: known[name] for name in names}
    stats["last_processed_zxid"] = figures.sessions.zxid
    stats["num_alive_client_connections"] = known["num_alive_connections"]
    return {
        "version": known["version"],
        "read_only": False,
        "server_stats": stats,
        "node_count": known["znode_count"],
    }


def _voting_view(figures: Figures) -> dict[str, Any]:
    members = figures.settings.members.items()
    return {"current_config": {number: str(member) for number, member in members if member.votes}}


def _watch_summary(figures: Figures) -> dict[str, Any]:
    watches = figures.sessions.copy.zookeeper.watches
    return {
        "num_connections": len(watches.by_session()),
        "num_paths": len(figures.sessions.watchers()),
        "num_total_watches": watches.count,
    }


def _watches(figures: Figures) -> dict[str, Any]:
    by_session = figures.sessions.copy.zookeeper.watches.by_session()
    return {"session_id_to_watched_paths": by_session}


_PAGES: Final[dict[str, Callable[[Figures], dict[str, Any]]]] = {
    "configuration": _configuration,
    "connections": _connections,
    "dump": lambda figures: {"session_id_to_ephemeral_paths": figures.ephemerals},
    "environment": lambda _: {"zookeeper.version": VERSION},
    "is_read_only": lambda _: {"read_only": False},
    "leader": lambda figures: {"is_leader": figures.sessions.node.leads},
    "monitor": lambda figures: dict(figures.monitor()),
    "ruok": lambda _: {},
    "server_stats": _server_stats,
    "stats": lambda figures: _server_stats(figures) | _connections(figures),
    "voting_view": _voting_view,
    "watch_summary": _watch_summary,
    "watches": _watches,
    "watches_by_path": lambda figures: {"path_to_session_ids": figures.sessions.watchers()},
}

#: The commands that the server serves even while it has no leader.
_ALWAYS: Final = frozenset({"configuration", "environment", "ruok"})

#: The four-letter aliases of some commands.
_OTHER_NAMES: Final = {
    "conf": "configuration",
    "cons": "connections",
    "envi": "environment",
    "isro": "is_read_only",
    "lead": "leader",
    "mntr": "monitor",
    "srvr": "server_stats",
    "stat": "stats",
    "wchs": "watch_summary",
    "wchc": "watches",
    "wchp": "watches_by_path",
}
