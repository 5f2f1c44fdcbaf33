"""`shoal consul keyring`: manages the gossip encryption keys."""

from __future__ import annotations

import json
from typing import Any, Final

from shoal.runtime.servers.consul.command.line import Command, CommandError, Line, Option

_ACTIONS: Final = {
    "install": ("POST", "Installing new gossip encryption key..."),
    "use": ("PUT", "Changing primary gossip encryption key..."),
    "remove": ("DELETE", "Removing gossip encryption key..."),
}


def keyring(line: Line) -> int:
    """Install, activate, remove or list gossip encryption keys."""
    chosen = [name for name in _ACTIONS if line.get(name)]
    actions = len(chosen) + line.has("list")
    if actions != 1:
        text = (
            "Only a single action is allowed"
            if actions
            else "One of -install, -list, -remove or -use is required"
        )
        raise CommandError(text, shows_usage=not actions)
    factor = line.get("relay-factor", "0")  # the agent validates the value
    options = {} if factor.lower() in {"0", "f", "false"} else {"relay-factor": factor}
    options |= {"local-only": "true"} if line.has("local-only") else {}
    if chosen:
        method, text = _ACTIONS[chosen[0]]
        print(f"==> {text}", flush=True)
        body = json.dumps({"Key": line.get(chosen[0])}).encode()
        line.client.ask(method, "/v1/operator/keyring", body, options)
    else:
        print("==> Gathering installed encryption keys...", flush=True)
        _list(line.client.get("/v1/operator/keyring", **options))
    return 0


def _list(pools: list[dict[str, Any]]) -> None:
    for pool in pools:
        name = "WAN" if pool["WAN"] else f"{pool['Datacenter']} (LAN)"
        print(f"\n{name}:")
        for key, count in sorted(pool["Keys"].items()):
            print(f"  {key} [{count}/{pool['NumNodes']}]")


COMMAND: Final = Command(
    run=keyring,
    failed="error:",
    about="Manages the gossip encryption keys of all pools. To rotate keys, -install a new key, "
    "-use the new key, and -remove the old key.",
    options=(
        Option("install", "Install an additional key on all members.", "key"),
        Option("list", "List the keys, and how many members have each."),
        Option("local-only", "With -list: list only the keys of the local datacenter."),
        Option("relay-factor", "Accepted for compatibility with Consul; has no effect.", "number"),
        Option("remove", "Remove a key that is not in use.", "key"),
        Option("use", "Encrypt with this installed key from now on.", "key"),
    ),
)
