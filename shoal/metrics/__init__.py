"""Metrics for Prometheus, for any server or program here.

| module | what it owns |
|---|---|
| families.py | a metric with its values, and its text in Prometheus' format |
| recording.py | counters, and the distribution of observed times and sizes |
| serving.py | a port at which Prometheus finds them |

What a machine counts itself is read when Prometheus asks; only what it can't know is recorded: how
long the disk and the clients had to wait.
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
