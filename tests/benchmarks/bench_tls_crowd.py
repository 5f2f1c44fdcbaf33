"""A crowd of real clients with mutual TLS, at the servers of `tls_cluster`.

Each client has its own connections, and increments its own key every 5 s. All clients start at
once. Then all servers are killed, and start again after 2 s. The stored counts are checked in the
end. The columns are:

    99 %   seconds from the event until that many clients have completed a write
    rate   seconds until every 5 s have 90 % of the usual writes, for 15 s
    CPU    milliseconds of the servers for each client, until 99 % have written
"""

import json
import time

from tests.benchmarks.processor_time import used
from tests.benchmarks.tables import rounded
from tests.benchmarks.tls_clients import EVERY
from tests.benchmarks.tls_cluster import Cluster

#: The systems of `tls_clients`, with their titles.
SYSTEMS = {"Shoal": "`HttpClient`", "etcd": "etcd"}
#: Seconds for which the rate must hold.
STEADY = 15


def recovery(totals, usual):
    """Return the first second from which the rate holds, given the total at each second."""
    is_well = [new - old >= 0.9 * usual for old, new in zip(totals, totals[EVERY:], strict=False)]
    windows = STEADY - EVERY + 1
    starts = range(len(is_well) - windows + 1)
    return next((start for start in starts if all(is_well[start : start + windows])), None)


def observe(event, cluster, clients, size, limit):
    """Cause the event, and return the cells of its row."""

    def cpu():
        return used(server.pid for server in cluster.servers)

    if event == "restart":
        cluster.kill()
    before, totals, back, after = cpu(), [], None, None
    began, previous = time.monotonic(), None
    if event == "start":
        clients.stdin.write("\n")
    else:
        time.sleep(2)
        cluster.start()
    while len(totals) <= limit + STEADY and (back is None or recovery(totals, size) is None):
        now, total, served_since = json.loads(clients.stdout.readline())
        while began + len(totals) <= now:
            totals.append(total if previous is None else previous)
        previous = total
        if back is None and served_since > began + 0.1:
            back, after = now - began, cpu()
    rate = recovery(totals, size)
    return (
        f"over {limit}" if back is None else rounded(back),
        f"over {limit}" if rate is None else str(rate),
        rounded(1000 * ((after or cpu()) - before) / size),
    )


def crowd(system, size, limit):
    with Cluster(system) as cluster:
        cluster.start()
        cluster.wait_until_ready()
        clients = cluster.clients("crowd", size)
        assert clients.stdout.readline() == "ready\n"
        for event in "start", "restart":
            yield event, SYSTEMS[system], *observe(event, cluster, clients, size, limit)
        clients.stdin.write("\n")
        while isinstance(wrong := json.loads(clients.stdout.readline()), list):
            pass
        assert wrong == 0, f"{wrong} keys have a wrong count"


def table(is_quick):
    yield "Event", "System", "99 % have written, s", "Rate recovered, s", "Servers' CPU, ms"
    for system in SYSTEMS:
        yield from crowd(system, *((4, 1) if is_quick else (2000, 45)))
