"""Testing tools: a history recorder, a linearizability checker and a simple reference store.

A history is a record of the clients' requests and responses. Record a history with `Recorder`, or
read one from a Jepsen log. Then call `check` to compare the history with a sequential model. A
history is illegal if it is not linearizable. For an illegal history, the report shows a time
interval (`window`) that contains a violation. The checker tries to minimise that interval.
`picture` renders a report as an HTML page.

- If `Recorder.returned` is never called for an operation, the operation may take effect at any time
  after its call, or never.
- The models are `Registers`, `Queues`, `Sets` and `Locks`, or your own `Model`. Each key is checked
  separately, so set `key` in each request if the system has more than one register, queue, set or
  lock.
- The check stops soon after the first violation, unless you pass `find_all=True`. The `steps`
  argument limits the number of calls to `Model.step`. If the check reaches that limit without
  finding a violation, the verdict is `UNDECIDED`. A report is truthy only if the history is
  linearizable, so `assert check(...)` works.
- `check` raises `ValueError` if no operation in the history has a response that the model can
  verify, unless you pass `allow_empty=True`.

>>> recorder = Recorder()
>>> write = recorder.called("alice", Write(1))
>>> recorder.returned(write, None)
>>> read = recorder.called("bob", Read())
>>> recorder.returned(read, None)  # bob reads nothing, though alice's write was acknowledged
>>> report = check(Registers(), recorder.operations)
>>> report.verdict, report.illegal[0].window.states
(<Verdict.ILLEGAL: 'illegal'>, (1,))

To test code that uses a store, run the code against a real `Store` in virtual time. In this
example, workers crash in the middle of a job, and no job may be lost or done twice.

>>> from random import Random
>>> from kvstore import Create, Lock, SessionOpen, Store, Tick, Unlock, seconds
>>> def take(store, worker, now):  # the code under test
...     for key in store.range("jobs/").keys:
...         if store.apply(Lock(key, worker), now=now).ok:
...             return key
>>> def play(seed):
...     rng, store, done = Random(seed), Store(), []
...     for _ in range(5):
...         store.apply(Create("jobs/", sequence="counter"))
...     for now in range(0, 900_000, 1_000):
...         store.apply(Tick(), now=now)
...         worker = store.apply(SessionOpen(ttl=seconds(5)), now=now).result.session.id
...         job = take(store, worker, now)
...         if job and rng.random() < 0.3:  # else it crashes here
...             store.apply(Unlock(job, worker, delete=True), now=now)
...             done.append(job)
...     return done
>>> all(sorted(play(seed)) == [f"jobs/{n:010}" for n in range(5)] for seed in range(20))
True
"""

from __future__ import annotations

from kvstore.testing.histories import UNKNOWN, Operation, Recorder, Unknown
from kvstore.testing.jepsen import LogError, read_jepsen_log
from kvstore.testing.linearizability import STEPS_MAX, Part, Report, Verdict, check
from kvstore.testing.models import (
    Acquire,
    Add,
    Append,
    CompareAndSet,
    Contains,
    Dequeue,
    Enqueue,
    Locks,
    Members,
    Model,
    Queues,
    Read,
    Registers,
    Release,
    Remove,
    Sets,
    Write,
)
from kvstore.testing.naive_store import NaiveStore
from kvstore.testing.picture import picture
from kvstore.testing.windows import Window

__all__ = [
    "STEPS_MAX",
    "UNKNOWN",
    "Acquire",
    "Add",
    "Append",
    "CompareAndSet",
    "Contains",
    "Dequeue",
    "Enqueue",
    "Locks",
    "LogError",
    "Members",
    "Model",
    "NaiveStore",
    "Operation",
    "Part",
    "Queues",
    "Read",
    "Recorder",
    "Registers",
    "Release",
    "Remove",
    "Report",
    "Sets",
    "Unknown",
    "Verdict",
    "Window",
    "Write",
    "check",
    "picture",
    "read_jepsen_log",
]
