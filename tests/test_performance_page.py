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


def test_the_readme_quotes_the_rates_of_the_service():
    section = page("concepts/performance.md").partition("## Raft")[2].partition("\n#")[0]
    rows = re.findall(r"^(\| (?:1|512) \|(?:[^|\n]*\|){3})[^|\n]*\|", section, re.MULTILINE)
    measured = [re.sub(r" \(.*?\)", "", row) for row in rows]

    assert len(measured) == 2
    assert re.findall(r"^\| \d+ .*", page("../README.md"), re.MULTILINE) == measured
