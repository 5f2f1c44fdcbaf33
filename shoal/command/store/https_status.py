"""`shoal store status` for the toolkit's servers."""

from __future__ import annotations

import argparse
import asyncio
import json
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from typing import Any

from shoal.base import timeouts
from shoal.base.parsing.text import printable
from shoal.base.process.arguments import Parser
from shoal.base.process.run import report_if_slow, run
from shoal.base.process.terminal import table, terminal_width
from shoal.command.store.servers import Denied, Failed, Servers
from shoal.errors import Refused

#: The limit for a status, in bytes.
_STATUS_MAX = 1 << 20
#: The limit for its nesting. `json` can read a value that is too deep to be printed.
_DEPTH_MAX = 10

#: The fields of a `ServerStatus` that the table shows.
_COLUMNS = "name", "role", "leader", "last_term", "last_index"


def status(parser: Parser, options: argparse.Namespace) -> int:
    """Print what each listed server says of itself. One must be ready, and all in one cluster."""
    return run(_show_status(open_servers(parser, options), as_json=options.json))


def open_servers(parser: Parser, options: argparse.Namespace) -> Servers:
    try:
        return Servers(options)
    except (argparse.ArgumentTypeError, ValueError) as error:
        parser.error(str(error))


async def _show_status(servers: Servers, *, as_json: bool) -> int:
    found = await ask_all(servers)
    answers = found.values()
    if as_json:
        print(json.dumps(found, indent=2))
    else:
        heads = "address", *(name.replace("_", " ") for name in _COLUMNS), "state"
        print(table(heads, [_row(*each) for each in found.items()], terminal_width()))
        for line in _members(answers):
            print(printable(line))
    check_same_tokens(found)
    check_one_cluster(cluster_ids(found))
    return 0 if any(each["is_ready"] for each in answers) else 1


async def ask_all(servers: Servers) -> dict[str, dict[str, Any]]:
    with report_if_slow("waiting for the servers"):
        answers = await asyncio.gather(*(_ask_status(servers, it) for it in servers.addresses))
    return dict(zip(servers.addresses, answers, strict=True))


def cluster_ids(found: dict[str, dict[str, Any]]) -> dict[str, str]:
    """Return the cluster's ID for each address that has named one."""
    return {address: str(it["cluster_id"]) for address, it in found.items() if it.get("cluster_id")}


def check_same_tokens(found: dict[str, dict[str, Any]]) -> None:
    """A server that denies access names no cluster, but it may have another than the rest."""
    denying = [address for address, it in found.items() if it.get("is_denied")]
    if denying and cluster_ids(found):
        raise Refused(
            f"only some servers deny access ({', '.join(denying)}), so they may belong to different"
            " clusters: check $SHOAL_TOKEN, and remove a wrong server from the URL"
        )


def check_one_cluster(clusters: dict[str, str]) -> None:
    if len(set(clusters.values())) > 1:
        listed = ", ".join(f"{address} is in {cluster}" for address, cluster in clusters.items())
        raise Refused(
            f"the servers belong to different clusters ({printable(listed)}): stop those of the"
            " wrong one, or remove them from the URL"
        )


async def _ask_status(servers: Servers, address: str) -> dict[str, Any]:
    try:
        async with servers.get(address, "/status") as response, timeouts.timeout(servers.timeout):
            body = b""
            while len(body) < _STATUS_MAX and (chunk := await response.content.read(_STATUS_MAX)):
                body += chunk
        return _read_status(body)
    except Failed as error:
        return {"is_ready": False, "problems": [str(error)], "is_denied": isinstance(error, Denied)}


def _read_status(body: bytes) -> dict[str, Any]:
    with suppress(ValueError, RecursionError):
        match json.loads(body):
            case {
                "is_ready": bool(),
                "commit_index": int(),
                "problems": list(),
                "voters": list(),
                "learners": list(),
            } as found if _is_shallow(found, _DEPTH_MAX):
                return dict(found)
    raise Failed("the response is not the status of a Shoal server")


def _is_shallow(value: object, depth: int) -> bool:
    if not isinstance(value, dict | list):
        return True
    items = value.values() if isinstance(value, dict) else value
    return depth > 0 and all(_is_shallow(each, depth - 1) for each in items)


def _row(address: str, found: dict[str, Any]) -> list[str]:
    cells = ("-" if found.get(name) is None else found[name] for name in _COLUMNS)
    readiness = ["ready" if found["is_ready"] else "not ready"] if "voters" in found else []
    state = "; ".join(map(str, readiness + found["problems"]))
    return [printable(str(cell)) for cell in (address, *cells, state)]


def _members(answers: Collection[dict[str, Any]]) -> Iterator[str]:
    """Name the members that the most recent server knows, because the URL may omit some."""
    latest = max(answers, key=lambda each: each.get("commit_index", -1))
    if latest.get("voters"):
        yield ""
        yield from _summary([each for each in answers if "voters" in each])
    for kind in "voters", "learners":
        if names := latest.get(kind):
            yield f"{kind.capitalize()}: {', '.join(sorted(map(str, names)))}"


def _summary(servers: list[dict[str, Any]]) -> Iterator[str]:
    """Describe the cluster. A server of 4.0.0 lacks most of these fields, and any can be wrong."""
    releases = (f"{each.get('name')} {each.get('release', '4.0.0')}" for each in servers)
    yield f"Releases: {', '.join(releases)}"

    level = max(_number(each, "feature_level") for each in servers)
    yield f"Feature level: {level or '-'}"
    current = (each for each in servers if _number(each, "feature_level") == level)
    for notice in dict.fromkeys(
        str(it["level_notice"]) for it in current if it.get("level_notice")
    ):
        yield f"  {notice}"

    latest = max(servers, key=lambda each: ("quota" in each, _number(each, "applied_index")))
    for unit, usage in _items(latest, "quota"):
        match usage:
            case [int(used), int(limit)]:
                yield f"Quota: {used:,} of {limit:,} {unit}"

    # A leader that is cut off hears nobody, and does not know that it has been replaced.
    leader = max(servers, key=lambda each: (_number(each, "term"), each.get("role") == "leader"))
    for name, seconds in _items(leader, "silent"):
        if isinstance(seconds, float):
            yield f"Down: {name}, from which the leader has not heard for {seconds:.0f} s"


def _number(found: dict[str, Any], field: str) -> int:
    return value if isinstance(value := found.get(field), int) else 0


def _items(found: dict[str, Any], field: str) -> Iterable[tuple[str, object]]:
    return value.items() if isinstance(value := found.get(field), dict) else ()
