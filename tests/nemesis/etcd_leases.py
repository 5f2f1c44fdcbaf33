"""A client that renews many leases on one stream, as Go's client does: `ADDRESS FOLDER`."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from shoal.runtime.servers.etcd.messages import pb
from tests.nemesis.history import Notes
from tests.runtime.etcd.client import Client

#: Renewed one at a time on a slow disk, the leases would take much longer than their TTL.
LEASES, TTL = 300, 6

#: How often each lease is renewed, and the seconds between two renewals.
ROUNDS, INTERVAL = 8, 1.0


def main(address: str, folder: str) -> None:
    """Grant and renew the leases, and record how many expired."""
    client = Client(address, waits=True, timeout=120)
    grant = client.channel.unary_unary(client.path("Lease/LeaseGrant"))
    request = pb.LeaseGrantRequest(TTL=TTL).SerializeToString()
    calls = [grant.future(request, timeout=30, wait_for_ready=True) for _ in range(LEASES)]
    leases = [pb.LeaseGrantResponse.FromString(call.result()).ID for call in calls]

    def renewals() -> Iterator[Any]:
        for _ in range(ROUNDS):
            yield from (pb.LeaseKeepAliveRequest(ID=lease) for lease in leases)
            time.sleep(INTERVAL)

    expired = {
        each.ID for each in client.stream("Lease/LeaseKeepAlive", renewals()) if not each.TTL
    }
    name = f"leases.{os.getpid()}"
    Notes(Path(folder) / f"{name}.notes", name).note("leases", expired=len(expired))


if __name__ == "__main__":
    main(*sys.argv[1:])
