"""Metric families, and their rendering in the Prometheus text format.

Source: Prometheus' text-based exposition format, version 0.0.4.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from math import inf, isnan
from typing import Final, NamedTuple, TypeAlias

from attrs import frozen

#: The `Content-Type` of the output of `render`.
CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"

#: The labels of a sample, as (name, value) pairs.
Labels: TypeAlias = tuple[tuple[str, str], ...]

_FORBIDDEN: Final = re.compile(r"[^a-zA-Z0-9_:]")


class Sample(NamedTuple):
    """One value of a metric.

    Attributes:
        value: The value.
        labels: The sample's labels.
        suffix: The suffix of the metric's name, such as `_count`.
    """

    value: float
    labels: tuple[tuple[str, str], ...] = ()
    suffix: str = ""


@frozen
class Family:
    """A metric with all its values.

    Attributes:
        name: The metric's name. Characters that Prometheus does not allow are rendered as `_`.
        kind: "counter", "gauge", "histogram" or "summary".
        help: A one-line description.
        samples: The metric's samples.
    """

    name: str
    kind: str
    help: str
    samples: Sequence[Sample]


def gauge(name: str, help: str, value: float | Mapping[str, float], label: str = "") -> Family:  # noqa: A002  # Prometheus' word
    """Return a gauge.

    `value` is one number, or a mapping from label values to numbers. `label` is the label's name.

    >>> print(render([gauge("members", "Members.", {"alive": 2, "failed": 0}, "state")]), end="")
    # HELP members Members.
    # TYPE members gauge
    members{state="alive"} 2
    members{state="failed"} 0
    """
    return Family(name, "gauge", help, _samples(value, label))


def counter(name: str, help: str, value: float | Mapping[str, float], label: str = "") -> Family:  # noqa: A002
    """Return a counter.

    `value` is one number, or a mapping from label values to numbers. `label` is the label's name.
    """
    return Family(name, "counter", help, _samples(value, label))


def _samples(value: float | Mapping[str, float], label: str) -> tuple[Sample, ...]:
    if isinstance(value, Mapping):
        return tuple(Sample(each, ((label, text),)) for text, each in value.items())
    return (Sample(value),)


def render(families: Iterable[Family]) -> str:
    """Return metrics in the Prometheus text format."""
    return "".join(f"{line}\n" for family in families for line in _lines(family))


def _lines(family: Family) -> Iterator[str]:
    name = _FORBIDDEN.sub("_", family.name)
    yield f"# HELP {name} {_escape(family.help)}"
    yield f"# TYPE {name} {family.kind}"
    for value, labels, suffix in family.samples:
        pairs = ",".join(f'{key}="{_quote(text)}"' for key, text in labels)
        yield (
            f"{name}{suffix}{{{pairs}}} {_number(value)}"
            if pairs
            else (f"{name}{suffix} {_number(value)}")
        )


def _escape(text: str) -> str:
    return text.replace("\\", r"\\").replace("\n", r"\n")


def _quote(text: str) -> str:
    return _escape(text).replace('"', r"\"")


def _number(value: float) -> str:
    if isnan(value):
        return "NaN"
    if value in {inf, -inf}:
        return "+Inf" if value > 0 else "-Inf"
    return str(int(value) if isinstance(value, bool) else value)
