"""The rates of one remote client with mutual TLS, at the servers of `tls_cluster`.

The callers share the client. A rate is the mean of three clients, one for each server. The stored
values are checked in the end. Each contender for the lock is a client of its own, and releases the
lock at once. `HttpClient` has no locks. The token may write one prefix.
"""

import json

from tests.benchmarks.tables import rounded
from tests.benchmarks.tls_cluster import Cluster

#: The systems of `tls_clients`, and their titles.
SYSTEMS = {
    "Shoal": "`HttpClient`",
    "connect": "`connect`",
    "token": "`connect` with a token",
    "blocking": "blocking `connect`",
    "etcd": "etcd",
}
#: The title, and the work, callers and bytes for `tls_clients.rate`.
RATES = {
    "commands, 1 caller": ("count", 1, 0),
    "commands, 256 callers": ("count", 256, 0),
    "puts, 1 caller": ("put", 1, 100),
    "queries, 1 caller": ("get", 1, 100),
    "queries, 256 callers": ("get", 256, 100),
    "writes of 100 kB, 16 callers": ("put", 16, 100_000),
    "hand-overs of a lock, 4 clients": ("lock", 4, 0),
}


def rates(system, seconds):
    with Cluster(system) as cluster:
        cluster.start()
        cluster.wait_until_ready()
        for work in RATES.values():
            if (system, work[0]) == ("Shoal", "lock"):
                yield ""
                continue
            clients = cluster.clients("rate", *work, seconds)
            yield rounded(json.loads(clients.stdout.readline()))
            assert clients.wait() == 0


def table(is_quick):
    yield "Each second", *SYSTEMS.values()
    columns = [list(rates(system, 0.05 if is_quick else 1.5)) for system in SYSTEMS]
    yield from zip(RATES, *columns, strict=True)
