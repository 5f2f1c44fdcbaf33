"""`shoal consul debug`: collects an agent's diagnostic data in an archive."""

from __future__ import annotations

import json
import shutil
import sys
import tarfile
import threading
import time
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

from shoal.base.parsing.durations import SECOND, format_duration
from shoal.runtime.servers.consul.command.client import RequestError
from shoal.runtime.servers.consul.command.line import Command, CommandError, Line, Option

#: The capture targets that are fetched only once, with their HTTP paths.
_ONCE: Final = {
    "host": "/v1/agent/host",
    "agent": "/v1/agent/self",
    "members": "/v1/agent/members?wan=1",
}
_TARGETS: Final = ("metrics", "logs", *_ONCE)
#: Maps the target names of other Consul versions to Shoal's names. A target that Shoal lacks maps
#: to "".
_FORMER: Final = {"cluster": "members", "pprof": ""}

#: The minimum duration and the minimum interval, in seconds. Each capture puts load on the agent.
DURATION_MIN: Final = 10.0
INTERVAL_MIN: Final = 5.0
#: The version of the archive format, which is the same as Consul's.
_VERSION: Final = 1


def debug(line: Line) -> int:
    """Capture the agent's diagnostic data, and write the data to an archive or a directory."""
    if line.rest:
        raise CommandError("debug: Too many arguments provided, expected 0")
    duration, interval = line.seconds("duration", "2m"), line.seconds("interval", "30s")
    try:
        targets = _checked(line.values.get("capture", _TARGETS), duration, interval)
        version = line.client.get("/v1/agent/self")["Config"]["Version"]
        folder = Path(line.get("output") or f"consul-debug-{datetime.now(UTC):%Y-%m-%dT%H-%M-%SZ}")
        folder.mkdir(mode=0o700, parents=True)  # the log may contain secrets
    except FileExistsError as error:
        raise CommandError(f"Capture validation failed: {error.filename} already exists") from None
    except (RequestError, ValueError) as error:
        raise CommandError(f"Capture validation failed: {error}") from None
    saved = f"{folder}.tar.gz" if line.has("archive", default=True) else str(folder)
    print("==> Starting debugger and capturing static information...")
    shown = {"Agent Version": version, "Interval": _text(interval), "Duration": _text(duration)}
    for name, value in (shown | {"Output": saved, "Capture": ", ".join(targets)}).items():
        print(f"{name:>18}: '{value}'", flush=True)
    try:
        _capture(line, folder, targets, duration, interval)
    except SystemExit:  # a signal stops early; the partial capture is saved
        print("==> Interrupted: the archive contains the data captured so far")
    index = {"Version": _VERSION, "AgentVersion": version, "Interval": _text(interval)}
    _write(folder / "index.json", index | {"Duration": _text(duration), "Targets": targets})
    if saved != str(folder):
        with tarfile.open(saved, "w:gz") as archive:
            archive.add(folder, folder.name)
        shutil.rmtree(folder)
    print(f"    Saved debug archive: {saved}")
    return 0


def _checked(wanted: Sequence[str], duration: float, interval: float) -> list[str]:
    """Validate the options, and return the capture targets.

    A capture target is a kind of diagnostic data, such as "metrics". The former name "cluster" is
    translated to "members". The target "pprof" is omitted, because Shoal does not support it.

    Raises:
        ValueError: A target is unknown, or the duration or interval is invalid.
    """
    for name, given, least in (
        ("duration", duration, DURATION_MIN),
        ("interval", interval, INTERVAL_MIN),
    ):
        if given < least:
            raise ValueError(f"{name} must be longer than {_text(least)}")
    if duration < interval:
        raise ValueError(f"duration ({_text(duration)}) must be longer than {_text(interval)}")
    targets = [_FORMER.get(name, name) for name in wanted]
    if unknown := [name for name in targets if name and name not in _TARGETS]:
        raise ValueError(f"target not found: {unknown[0]}")
    return [*dict.fromkeys(filter(None, targets))]


def _capture(
    line: Line, folder: Path, targets: Sequence[str], duration: float, interval: float
) -> None:
    """Fetch the diagnostic data for each of `targets`, and write the data to files in `folder`.

    Host, agent and member data is fetched once. Then, for `duration` seconds, the log is streamed
    and the metrics are fetched every `interval` seconds.
    """
    until = time.monotonic() + duration
    for name, path in _ONCE.items():
        if name in targets and (found := _ask(line, path)) is not None:
            _write(folder / f"{name}.json", found)
    over = threading.Event()
    if "logs" in targets:
        follow = threading.Thread(target=_follow_log, args=(line, folder, over), daemon=True)
        follow.start()
    try:
        while "metrics" in targets or "logs" in targets:
            if "metrics" in targets and (found := _ask(line, "/v1/agent/metrics")) is not None:
                with (folder / "metrics.json").open("a") as file:
                    file.write(json.dumps(found) + "\n")
            if (left := until - time.monotonic()) <= 0:
                return
            time.sleep(min(left, interval))
    finally:
        over.set()


def _follow_log(line: Line, folder: Path, over: threading.Event) -> None:
    try:
        with (folder / "consul.log").open("w") as file:
            for text in line.client.lines("/v1/agent/monitor", loglevel="TRACE"):
                if over.is_set():
                    return
                file.write(f"{text}\n")
                file.flush()
    except RequestError as error:
        print(f"==> Capture failed: {error}", file=sys.stderr)


def _ask(line: Line, path: str) -> Any:
    """Return the decoded response for `path`; after an error, print the error and return None.

    The command continues after an error, because a partial capture is still useful.
    """
    path, _, option = path.partition("?")
    try:
        return line.client.get(path, **dict([option.split("=")] if option else []))
    except RequestError as error:
        print(f"==> Capture failed: {error}", file=sys.stderr)
        return None


def _write(file: Path, content: Any) -> None:
    file.write_text(json.dumps(content, indent="\t"))


def _text(seconds: float) -> str:
    return format_duration(int(seconds * SECOND))


COMMAND: Final = Command(
    run=debug,
    about="Captures the agent's diagnostics in an archive while the command runs. Review the "
    "archive before you share it: the log and the settings may contain secrets.",
    stopped=0,
    options=(
        Option("archive", "Whether to create a .tar.gz archive; true by default."),
        Option(
            "capture",
            f"The data to capture: one of {', '.join(_TARGETS)}; may be given several times.",
            "what",
        ),
        Option("duration", "How long to capture; 2m by default.", "duration"),
        Option("interval", "How often to read the metrics; 30s by default.", "duration"),
        Option("output", "The path of the archive, without the .tar.gz suffix.", "path"),
    ),
)
