"""Draw the manual's table of servers as a chart: `python -m tests.benchmarks.chart`."""

import re
from pathlib import Path
from typing import NamedTuple

import matplotlib as mpl
from matplotlib.figure import Figure

PAGE = Path(__file__).parents[2] / "docs/concepts/runtime-performance.md"
CHART = PAGE.with_name("servers.svg")
SYSTEMS = ("etcd 3.4", "ZooKeeper 3.8", "Consul 1.7")
ROW = re.compile(
    r"^\| ([^|]+) \| (\w+) \| (\d+) \| ([\d,]+) / ([\d,]+) \| ([\d.]+) \|", re.MULTILINE
)


class Row(NamedTuple):
    system: str
    job: str
    clients: int
    ours: int
    upstream: int
    ratio: float


def rows():
    return [
        Row(system, job, *(int(each.replace(",", "")) for each in counts), float(ratio))
        for system, job, *counts, ratio in ROW.findall(PAGE.read_text(encoding="utf-8"))
    ]


def draw_panel(axes, jobs):
    """Draw two bars for each job, scaled so that upstream's bar has length 1."""
    places = range(len(jobs))
    sides = [("Shoal", "ours", -0.2, "#0b6fb8"), ("upstream", "upstream", 0.2, "#b4bac1")]
    for label, field, offset, colour in sides:
        rates = [getattr(job, field) for job in jobs]
        lengths = [rate / job.upstream for rate, job in zip(rates, jobs, strict=True)]
        bars = axes.barh([at + offset for at in places], lengths, 0.38, color=colour, label=label)
        axes.bar_label(bars, [f"{rate:,}" for rate in rates], padding=2, fontsize=8)
    axes.set_yticks(places, [f"{job.job}, {job.clients}" for job in jobs])
    axes.tick_params(left=False)
    axes.spines[["top", "right"]].set_visible(False)


def draw(table):
    figure = Figure(figsize=(8.5, 4.4), layout="constrained")
    panels = {system: [row for row in table if row.system == system] for system in SYSTEMS}
    longest = max(row.ratio for jobs in panels.values() for row in jobs)
    for axes, (system, jobs) in zip(figure.subplots(1, len(panels)), panels.items(), strict=True):
        draw_panel(axes, jobs)
        bottom = max(map(len, panels.values())) - 0.4
        axes.set(title=system, xlim=(0, longest * 1.3), ylim=(bottom, -0.6))
    figure.supylabel("job, clients", fontsize=10)
    figure.supxlabel("rate relative to upstream; the labels are operations per second", fontsize=10)
    figure.legend(*axes.get_legend_handles_labels(), loc="outside upper center", ncols=2)
    return figure


if __name__ == "__main__":
    with mpl.rc_context({"svg.fonttype": "none", "svg.hashsalt": "shoal"}):
        draw(rows()).savefig(CHART, metadata={"Date": None, "Creator": None})
