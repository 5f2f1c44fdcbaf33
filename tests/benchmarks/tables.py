"""The tables of the performance pages.

Each has a module whose generator `table(is_quick)` yields the titles of the columns, and then the
rows. It raises an exception if the work that it has measured was not done.
"""

import json
import resource
from importlib import import_module
from pathlib import Path
from typing import NamedTuple


class Table(NamedTuple):
    """A group's name, a module's, and the names in `setting` of what it needs."""

    group: str
    module: str
    needs: tuple[str, ...] = ()


def _table(group, module, *needs):
    return Table(group, f"tests.benchmarks.{module}", needs)


REMOTE = "aiohttp", "OpenSSL", "etcd", "grpcio", "protobuf", "taskset"
TABLES = {
    "raft": _table("timed", "bench_service", "PySyncObj"),
    "operations": _table("timed", "bench_operations"),
    "computing-thread": _table("timed", "bench_computing_thread"),
    "client-rates": _table("timed", "bench_tls_rates", *REMOTE),
    "crowd": _table("timed", "bench_tls_crowd", *REMOTE),
    "idle-crowd": _table("timed", "bench_idle_crowd", *REMOTE),
    "snapshots": _table("timed", "snapshot_pause"),
    "groups": _table("timed", "bench_groups"),
    "large-pool": _table("timed", "bench_large_pool", "Serf"),
    "store": _table("timed", "bench_growth"),
    "full-store": _table("timed", "bench_full_store", "aiohttp", "OpenSSL", "curl"),
    # The longest is first, so that the others run beside it.
    "crowd-model": _table("simulated", "bench_crowd"),
    "slow-server": _table("simulated", "bench_slow_server"),
    "overload": _table("simulated", "bench_overload"),
    "crashes": _table("simulated", "crash_times"),
    "events": _table("simulated", "serf_figures"),
    "slow-link": _table("simulated", "bench_transfers"),
    "servers": _table(
        "runtime", "bench_servers", "etcd", "ZooKeeper", "Consul", "Go", "Go clients"
    ),
    "steps": _table("runtime", "bench_steps"),
    "sizing": _table("runtime", "bench_sizing"),
}
GROUPS = {
    group: [name for name, table in TABLES.items() if table.group == group]
    for group in ("timed", "simulated", "runtime")
}


def write_rows(module, path, size):
    """Write each row as a line of JSON, so that a failure keeps the earlier ones."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with Path(path).open("w") as file:
        for row in import_module(module).table(size == "quick"):
            print(json.dumps(list(row)), file=file, flush=True)


def rounded(number):
    """Format a figure with two significant digits, since a second run changes the third."""
    number = float(f"{number:.2g}")
    return f"{number:,.0f}" if number >= 10 else f"{number:#.2g}" if number else "0"


def markdown(rows):
    """Format a table. A column of numbers is aligned on the right."""
    if not rows:
        return ""

    def line(cells):
        return "|" + "".join(f" {cell} |" if cell else " |" for cell in cells)

    titles, *body = rows
    columns = ([row[at] for row in body] for at in range(len(titles)))
    rule = ("--:|" if any(cell[:1].isdigit() for cell in it) else "---|" for it in columns)
    return "\n".join([line(titles), "|" + "".join(rule), *map(line, body)])
