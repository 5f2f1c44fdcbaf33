"""Markers, which show whether a restore has undone a write that was made during a job.

A restore of etcd can keep the cluster ID and the leases, so a claim may outlive its job's effects.
While a client holds jobs, each of its writes therefore also increments the version of a marker key.
The increment requires the last acknowledged version, so later writes cannot conceal a lost one. A
job is finished under the same condition.
"""

from __future__ import annotations

import threading
from typing import Final
from uuid import uuid4

from kvstore.commands import Check, Put, Txn

#: The most versions that one response may skip, which bounds the memory for them.
GAP_MAX: Final = 100_000

#: Each queue has its own marker, so that deleting it affects no other. Beyond this many markers in
#: one session, queues share them, which bounds the cost of a write.
MARKERS_MAX: Final = 8


class Marker:
    """A marker that jobs of one session share. Any thread may record a write.

    Attributes:
        claims: The prefixes of the jobs' claims. Claims and releases are not effects of a job.
        jobs: The number of jobs that use the marker.
        is_open: Whether writes update the marker.
        is_broken: Whether an acknowledged write may have been undone.
        is_written: Whether the key may exist.
    """

    def __init__(self, claims: str, session: str) -> None:
        self.key = f"{claims}markers/{uuid4().hex}"  # every worker has permission for this prefix
        self.session = session
        self.claims: set[str] = set()
        self.jobs = 0
        self.is_open = True
        self.is_broken = self.is_written = False
        self._version = 0
        self._skipped: set[int] = set()  # the lower versions that no response has reported
        self._lock = threading.Lock()

    def proof(self) -> Check:
        """Return a condition that is true if the store has every acknowledged write."""
        if self.is_broken:
            return Check(self.key, "version", "<", 0)
        return Check(self.key, "version", ">=", self._version)

    def update(self) -> Txn:
        return Txn((self.proof(),), (Put(self.key, b"", owner=self.session),))

    def record(self, version: int | None) -> None:
        """Record the version that `update` wrote, or None if its condition was false."""
        with self._lock:
            self.is_written = True
            if version is not None and 0 < version - self._version <= GAP_MAX:
                self._skipped.update(range(self._version + 1, version))
                self._version = version
            elif version in self._skipped:
                self._skipped.remove(version)
            else:  # a version repeats if a write was in flight throughout the restore
                self.is_broken = True


class Markers:
    """One client's markers.

    Attributes:
        open: The markers that a write must update. Any thread may read this.
    """

    def __init__(self) -> None:
        self.open: tuple[Marker, ...] = ()

    def join(self, session: str, claims: str) -> Marker:
        """Return the marker for a job that was just claimed under the prefix `claims`."""
        usable = [each for each in self.open if each.session == session and not each.is_broken]
        shared = usable[0] if len(usable) >= MARKERS_MAX else None
        marker = next((each for each in usable if claims in each.claims), shared)
        if marker is None:
            marker = Marker(claims, session)
            self.open += (marker,)
        marker.jobs += 1
        marker.claims.add(claims)
        return marker

    def close(self, marker: Marker) -> None:
        marker.is_open = False
        self.open = tuple(each for each in self.open if each is not marker)
