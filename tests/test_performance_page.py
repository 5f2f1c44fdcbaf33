"""The performance pages agree with themselves, the chart and the README."""

import re

import pytest

pytest.importorskip("matplotlib")

from tests.benchmarks import chart
from tests.manual import page


def test_each_ratio_is_the_quotient_of_its_rates():
    rows = chart.rows()

    assert {row.system for row in rows} >= set(chart.SYSTEMS)
    for row in rows:  # all three figures are rounded
        low, high = (row.ours - 0.5) / (row.upstream + 0.5), (row.ours + 0.5) / (row.upstream - 0.5)
        assert low - 0.005 <= row.ratio <= high + 0.005, row


def test_the_chart_shows_the_rates_of_the_table():
    drawn = re.findall(r"font-size: 8px[^>]*>([\d,]+)<", chart.CHART.read_text(encoding="utf-8"))
    figure = chart.draw(chart.rows())

    expected = [text.get_text() for axes in figure.axes for text in axes.texts]
    assert drawn == expected, "run `python -m tests.benchmarks.chart`"


def test_the_readme_quotes_the_rates_of_a_service():
    table = page("concepts/performance.md").partition("## Raft")[2].split("\n\n")[2]
    rows = re.findall(r"^\| write \| (1|512) (.*)", table, re.MULTILINE)
    rates = {callers: re.findall(r"\| ([\d,]+)", row) for callers, row in rows}

    quoted = re.findall(
        r"^\| (\d+) \| ([\d,]+) \| ([\d,]+) \|$", page("../README.md"), re.MULTILINE
    )
    assert quoted == [(each, rates[each][0], rates[each][-1]) for each in ("1", "512")]
