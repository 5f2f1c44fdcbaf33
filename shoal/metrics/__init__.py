"""Prometheus metrics, for Shoal's servers and for applications.

| module | purpose |
|---|---|
| families.py | metric families, and the Prometheus text format |
| recording.py | counters, and distributions of durations and sizes |
| serving.py | an HTTP endpoint for Prometheus to scrape |
| memory.py | the memory limit of the process |
| certificate_expiry.py | when TLS certificates expire |

The protocol state machines keep their own counters, which are read when Prometheus scrapes. This
package records measurements that the state machines cannot make, such as disk and request
latencies.
"""

from __future__ import annotations

from shoal.metrics.families import CONTENT_TYPE, Family, Sample, counter, gauge, render
from shoal.metrics.recording import Distribution, Recorder, summary
from shoal.metrics.serving import serve

__all__ = [
    "CONTENT_TYPE",
    "Distribution",
    "Family",
    "Recorder",
    "Sample",
    "counter",
    "gauge",
    "render",
    "serve",
    "summary",
]
