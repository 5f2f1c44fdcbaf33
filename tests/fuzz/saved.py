"""Fuzz targets for files and text that users write or import."""

from __future__ import annotations

import json
import tempfile
from collections.abc import Callable
from pathlib import Path

import vivaldi
from kvstore.testing import read_jepsen_log
from kvstore.testing.jepsen import LogError
from shoal.runtime.serf.files import FileError, read_keyring, read_tags
from shoal.runtime.serf.options import OptionError, read_file
from tests.fuzz.campaign import Feed, Target
from vivaldi.testing import parse_matrix

HERE = vivaldi.Coordinate((0.01, -0.02, 0.0), error=0.5, adjustment=0.001, height=0.002)

COORDINATE_SAMPLES = (HERE.encode(), json.dumps(HERE.to_json()).encode())

MATRIX_SAMPLES = (
    b"0 25\n25 0\n",
    "\ufeff;a;b\na;0;1,5\nb;1,5;0\n".encode(),
    b"# ms\n0,nan,3\n2,0,-1\n3,4,0\n",
)

HISTORY_SAMPLES = (
    b"{:process 0, :type :invoke, :f :write, :value 4}\n{:process 0, :type :ok, :f :write}\n",
    b"[{:type :invoke, :f :cas, :value [1 2], :process 1, :time 5, :index 0}]",
    b"INFO  jepsen.util - 0 :invoke :write 4\nINFO  jepsen.util - 0 :ok :write 4\n",
)

AGENT_SAMPLES = (
    b'["HDrfXSyXnhCsGfeoHz5sDQ=="]',
    b'{"role": "web", "dc": "\\u00e4"}',
    b'{"node_name": "n1", "bind": "127.0.0.1:7946", "tags": {"a": "b"}, "retry_interval": "30s"}',
)


def coordinates() -> Feed:
    """Return a feed function that decodes coordinates in their wire and file formats."""

    def feed(data: bytes) -> str:
        try:
            found = vivaldi.Coordinate.decode(data)
        except vivaldi.DecodeError as error:
            outcome = str(error)[:20]
        else:
            found.distance_to(found)
            outcome = f"{found.dimensions} dimensions"
        try:
            fields = json.loads(data)
        except (ValueError, RecursionError):  # that reader is not ours
            return outcome
        for read in (vivaldi.Coordinate.from_json, vivaldi.Memory.from_json):
            try:
                read(fields)
            except vivaldi.DecodeError as error:
                outcome += str(error)[:20]
        return outcome

    return feed


def refusing(read: Callable[[bytes], object], refusal: type[Exception]) -> Callable[[], Feed]:
    """Return a factory of feed functions that call `read` and tolerate the exception `refusal`."""

    def feed(data: bytes) -> str:
        try:
            read(data)
        except refusal as error:
            return f"refused: {''.join(filter(str.isalpha, str(error)))[:40]}"
        return "read"

    return lambda: feed


def agent_files() -> Feed:
    """Return a reader of an agent's keyring, tags and configuration."""
    folder = tempfile.TemporaryDirectory()
    path = Path(folder.name) / "file.json"

    def feed(data: bytes, _: object = folder) -> str:
        path.write_bytes(data)
        outcomes = []
        for read in (read_keyring, read_tags, read_file):
            try:
                read(path)
            except (FileError, OptionError) as error:
                outcomes.append(str(error).removeprefix(str(path))[:40])
        return "; ".join(outcomes)

    return feed


TARGETS = {
    "coordinates": Target("coordinates and their memory", lambda: COORDINATE_SAMPLES, coordinates),
    "matrices": Target(
        "latency matrices", lambda: MATRIX_SAMPLES, refusing(parse_matrix, ValueError)
    ),
    "histories": Target(
        "histories for the checkers", lambda: HISTORY_SAMPLES, refusing(read_jepsen_log, LogError)
    ),
    "agent-files": Target("keys, tags and configuration", lambda: AGENT_SAMPLES, agent_files),
}
