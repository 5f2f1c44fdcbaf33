"""`shoal consul exec`: runs a command on many nodes.

The job is the command or script to run. This module creates a session, and writes the job to a KV
key that the session locks. A user event then notifies all agents. Each agent that allows remote
execution and matches the `-node`, `-service` and `-tag` filters runs the job. The agent writes the
output to KV keys under `PREFIX/SESSION_ID/NODE/`, where PREFIX is the value of `-prefix`.
"""

from __future__ import annotations

import base64
import json
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from attrs import define, field

from shoal.base.parsing.durations import SECOND
from shoal.runtime.process.output import say
from shoal.runtime.servers.consul.command.line import Command, CommandError, Line, Option
from shoal.runtime.servers.consul.command.lock import session

#: The default for `-wait`: `consul exec` exits after this time without output from any node.
_QUIET: Final = "2s"
#: Seconds to wait for the job to replicate to all servers.
_SETTLING: Final = 0.2
#: The maximum wait of one blocking query, in seconds; well below the client's socket timeout.
_QUERY_WAIT_MAX: Final = 30.0
#: The exit code if the command failed on any node.
_FAILED: Final = 2


@define
class Progress:
    """The results that `consul exec` has received so far from the nodes that run a job.

    Attributes:
        seen: The keys of the job's KV entries that `take` has already processed.
        acknowledged: The nodes that have acknowledged the job.
        codes: Exit codes by node.
    """

    seen: set[str] = field(factory=set)
    acknowledged: set[str] = field(factory=set)
    codes: dict[str, int] = field(factory=dict)

    def take(self, prefix: str, entries: list[Mapping[str, Any]]) -> bool:
        """Record a job's new KV entries and print the results; return whether any entry was new.

        The nodes write their acknowledgements, output and exit codes under `prefix`, the job's KV
        prefix.
        """
        news = [entry for entry in entries if entry["Key"] not in self.seen]
        for entry in sorted(news, key=lambda entry: int(entry["CreateIndex"])):
            self.seen.add(entry["Key"])
            node, _, what = entry["Key"].removeprefix(prefix).partition("/")
            value = base64.b64decode(entry["Value"] or "").decode(errors="replace")
            if what == "ack":
                self.acknowledged.add(node)
            elif what == "exit":
                self.codes[node] = int(value)
                say(f"==> {node}: finished with exit code {value}")
            elif what.startswith("out/"):
                for text in value.split("\n"):
                    say(f"    {node}: {text}".rstrip())
        return bool(news)


def run_everywhere(line: Line) -> int:
    """Run a command on many nodes."""
    job = {"Command": " ".join(line.rest), "Wait": int(line.seconds("wait", _QUIET) * SECOND)}
    if line.get("script"):
        job["Script"] = _script(line.get("script"))
    elif not line.rest:
        raise CommandError("Must specify a command to execute", shows_usage=True)
    filters = {name: line.get(name) for name in ("node", "service", "tag") if line.get(name)}
    prefix = line.get("prefix", "_rexec")
    client = line.client
    with session(client, "Remote Exec") as id_:
        place = f"{prefix}/{id_}/"
        try:
            sent = json.dumps(job).encode()
            client.ask("PUT", f"/v1/kv/{place}job", sent, {"acquire": id_})
            time.sleep(_SETTLING)
            event = json.dumps({"Prefix": prefix, "Session": id_}).encode()
            client.ask("PUT", "/v1/event/fire/_rexec", event, filters)
            progress = _follow(line, place)
        finally:
            client.ask("DELETE", f"/v1/kv/{place}", None, {"recurse": ""})
    done, known = len(progress.codes), len(progress.acknowledged)
    print(f"{done} / {known} node(s) completed / acknowledged")
    return _FAILED if any(progress.codes.values()) else 0


def _follow(line: Line, place: str) -> Progress:
    """Print the command output that the nodes write under the KV prefix `place`.

    The function normally returns once no node has written anything for the `-wait` duration.
    """
    progress, index = Progress(seen={f"{place}job"}), 0
    quiet = line.seconds("wait", _QUIET)
    until = time.monotonic() + quiet
    while (left := until - time.monotonic()) > 0:
        wait = min(left, _QUERY_WAIT_MAX)
        options = {"index": str(index), "wait": f"{wait:.3f}s"} if index else {}
        answer = line.client.ask(
            "GET", f"/v1/kv/{place}", None, {"recurse": "", **options}, may_lack=True
        )
        index = answer.index
        if progress.take(place, answer.json or []):
            until = time.monotonic() + quiet
    return progress


def _script(file: str) -> str:
    """Return the content of the script file `file`, encoded in base64."""
    try:
        return base64.b64encode(Path(file).read_bytes()).decode()
    except OSError as error:
        raise CommandError(f"Failed to read script '{file}': {error.strerror}") from None


COMMAND: Final = Command(
    run=run_everywhere,
    about="Runs a command on all nodes that allow it, and prints its output. Agents allow it with "
    "disable_remote_exec=false.",
    takes="[COMMAND ...]",
    stopped=1,
    options=(
        Option("node", "Run only on nodes whose name matches this regular expression.", "regexp"),
        Option("prefix", "The KV prefix under which the job is stored; _rexec by default.", "key"),
        Option("script", "A file to run instead of a command.", "file"),
        Option(
            "service",
            "Run only on nodes with a service whose name matches this regular expression.",
            "regexp",
        ),
        Option(
            "tag",
            "With -service: require a service tag that matches this regular expression.",
            "regexp",
        ),
        Option("wait", "Stop after this long without output from any node.", "duration"),
    ),
    reads=True,
)
