"""The performance page agrees with itself, its chart and the README."""

import re

import pytest

pytest.importorskip("matplotlib")

from tests.benchmarks import chart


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
    readme = (chart.PAGE.parents[2] / "README.md").read_text(encoding="utf-8")
    table = chart.PAGE.read_text(encoding="utf-8").partition("## Raft")[2].split("\n\n")[2]
    rows = re.findall(r"^\| write \| (?:1|512) (.*)", table, re.MULTILINE)
    one, many = (re.findall(r"\| ([\d,]+)", row) for row in rows)

    quoted = re.findall(r"\| ([\d,]+) or ([\d,]+) \|", readme)
    assert quoted == [(one[0], many[0]), (one[-1], many[-1])]
