"""The program of a test server's child process; see `shoal.runtime.servers.common.child`."""

from __future__ import annotations

import logging
import os
import pickle
import signal
import sys
import tempfile
import threading
import time
import traceback
from collections import deque
from contextlib import suppress
from importlib import invalidate_caches
from queue import SimpleQueue
from typing import Any, Final

from shoal.runtime.servers.common.child import receive, send
from shoal.runtime.servers.common.hosting import Host

#: Seconds for an orderly shutdown once the parent has gone.
GRACE: Final = 3.0


class _Records(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self._records: deque[dict[str, Any]] = deque(maxlen=100_000)

    def emit(self, record: logging.LogRecord) -> None:
        self.format(record)  # sets `message` and `exc_text`
        fields = vars(record) | {"msg": record.message, "args": None, "exc_info": None}
        plain = (str, int, float, type(None))
        self._records.append({k: v for k, v in fields.items() if isinstance(v, plain)})

    def take(self) -> list[dict[str, Any]]:
        return [self._records.popleft() for _ in range(len(self._records))]


def _prepare(directory: str, environment: dict[str, str], path: list[str], level: int) -> None:
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    sys.path[:] = path
    invalidate_caches()
    logging.getLogger("shoal").setLevel(level or logging.DEBUG)


def _execute(host: Host, request: bytes) -> None:
    operation, arguments = pickle.loads(request)  # noqa: S301 - from our parent
    if operation == "prepare":
        _prepare(*arguments)
    elif operation == "open":
        host.open(*arguments)
    elif operation == "close":
        host.close()
        os.chdir(tempfile.gettempdir())  # Windows cannot delete a working directory
    elif operation != "poll":
        host.call(operation, *arguments)


def _picklable(error: Exception) -> Exception:
    try:
        pickle.loads(pickle.dumps(error))  # noqa: S301
    except Exception:  # noqa: BLE001 - `__reduce__` and constructors can raise anything
        return RuntimeError(f"{type(error).__name__}: {error}")
    return error


def _read_requests(descriptor: int, requests: SimpleQueue[bytes], host: Host) -> None:
    with suppress(EOFError, OSError):
        while True:
            requests.put(receive(descriptor))
    requests.put(b"")
    time.sleep(GRACE)
    host.delete_data()
    os._exit(1)


def main() -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Windows sends Ctrl-C to the whole console
    # Keep the pipes from `print` and from the commands that a server runs.
    incoming, outgoing = os.dup(0), os.dup(1)
    with open(os.devnull, "r+b") as null:  # noqa: PTH123
        os.dup2(null.fileno(), 0)
        os.dup2(null.fileno() if sys.stderr is None else 2, 1)
    host, records, requests = Host(), _Records(), SimpleQueue[bytes]()
    logging.getLogger().addHandler(records)
    threading.Thread(target=_read_requests, args=(incoming, requests, host), daemon=True).start()
    try:
        while request := requests.get():
            error, trace = None, ""
            try:
                _execute(host, request)
            except Exception as raised:  # noqa: BLE001 - the parent raises it
                error, trace = _picklable(raised), traceback.format_exc()
            with suppress(OSError):  # the parent has gone
                send(outgoing, pickle.dumps((host.addresses, records.take(), error, trace)))
    finally:
        host.close()
