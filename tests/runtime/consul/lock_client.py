"""A client that acquires a lock repeatedly, following Consul's leader election guide.

    python -m tests.runtime.consul.lock_client URL NAME

The client prints "has TIME" when it acquires the lock and "gives TIME" when it releases the lock.
Times come from a clock that all processes share.
"""

from __future__ import annotations

import json
import sys
import threading
import time
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

KEY = "service/web/leader"
TTL = 4.0
LOCK_DELAY = 1.0
#: Seconds for which one has the lock.
TERM = 0.2


def put(url: str, body: object = None) -> Any:
    """Send a PUT request, and return the parsed JSON response."""
    data = b"" if body is None else json.dumps(body).encode()
    with urlopen(Request(url, data, method="PUT"), timeout=30) as answer:
        return json.load(answer)


def main(url: str, name: str) -> None:
    """Acquire and release the lock repeatedly, until the process is killed."""
    wanted = {"Name": name, "TTL": f"{TTL}s", "LockDelay": f"{LOCK_DELAY}s"}
    session = put(f"{url}/v1/session/create", wanted)["ID"]

    def renew() -> None:
        while True:
            time.sleep(TTL / 3)
            put(f"{url}/v1/session/renew/{session}")

    threading.Thread(target=renew, daemon=True).start()
    while True:
        try:
            has_it = put(f"{url}/v1/kv/{KEY}?acquire={session}", name)
        except HTTPError as error:
            sys.exit(error.read().decode())
        if has_it:
            print("has", time.monotonic(), flush=True)
            time.sleep(TERM)
            print("gives", time.monotonic(), flush=True)
            put(f"{url}/v1/kv/{KEY}?release={session}")
        time.sleep(0.05)


if __name__ == "__main__":
    main(*sys.argv[1:])
