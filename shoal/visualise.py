"""HTML pages that replay the run of a cluster.

    shoal visualise election --seed 7       # replay a built-in scenario
    shoal visualise n1.jsonl n2.jsonl       # replay trace files of simulators or real nodes

`filmed` is a context manager that writes an HTML replay of a failed `raft`, `memberlist` or
`serfevents` simulation. `recorded` is a context manager that writes a trace file of a real member
or node. The format of a trace's records is described in `raft.testing.tracer`.
`shoal.runtime.visualise.records` reads and writes the records as JSON Lines.
"""

from __future__ import annotations

from shoal.runtime.visualise.film import Film, Stage
from shoal.runtime.visualise.nodes import recorded
from shoal.runtime.visualise.page import page
from shoal.runtime.visualise.records import RecordError, read_records, write_record
from shoal.runtime.visualise.watching import filmed

__all__ = [
    "Film",
    "RecordError",
    "Stage",
    "filmed",
    "page",
    "read_records",
    "recorded",
    "write_record",
]
