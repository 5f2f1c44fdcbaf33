"""Plots the nodes' final network coordinates and the estimation error curves.

This module requires the optional dependencies of the `examples` extra.
"""

from __future__ import annotations

from math import isnan
from pathlib import Path

import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from shoal.runtime.command.demos.coordinates.study import Curve
from vivaldi import Coordinate
from vivaldi.testing import Simulation, relative_errors

COLOURS = ("#4269d0", "#efb118", "#e2553d", "#54b399", "#a463f2", "#97bbf5")
PROFILE_COLOURS = {"default": "#2a7f3f", "serf": "#d9602b"}


def flattened(coordinates: list[Coordinate]) -> list[list[float]]:
    """Project each node's coordinate onto the first two principal components.

    Return one 2D point per node, in milliseconds.
    """
    vectors = np.array([coordinate.vector for coordinate in coordinates]) * 1e3
    vectors -= vectors.mean(axis=0)
    _, _, directions = np.linalg.svd(vectors)
    # The sign of a principal component is arbitrary, so always put node 0 at the upper right.
    points = vectors @ directions[:2].T
    flat: list[list[float]] = (points * np.where(points[0] < 0.0, -1.0, 1.0)).tolist()
    return flat


def typical(simulation: Simulation) -> int:
    """Return the index of a distant node whose RTT to node 0 is estimated with typical error.

    The map draws a line from node 0 to this node as an example. The candidates are the 50% of nodes
    that are farthest from node 0. The function sorts the candidates by the relative error of their
    estimated RTT to node 0, and chooses the median.
    """
    coordinates, model = simulation.coordinates, simulation.model
    known = [i for i in range(1, model.size) if not isnan(model.truth(0, i))]
    others = sorted(known or [1], key=lambda i: model.truth(0, i))
    far = others[len(others) // 2 :]
    errors = {i: relative_errors(coordinates, model, among=(0, i)) for i in far}
    return sorted(far, key=errors.__getitem__)[len(far) // 2]


def draw_map(axes: Axes, simulation: Simulation, labels: tuple[str, ...]) -> None:
    """Draw each node as a disc whose size shows the height of its Vivaldi coordinate.

    As an example of a distance, a line joins node 0 to a distant node whose round-trip time is
    estimated with a typical error.
    """
    coordinates, points = simulation.coordinates, flattened(simulation.coordinates)
    if labels and len(set(labels)) == len(labels):  # names, not groups
        for point, name in zip(points, labels, strict=True):
            axes.annotate(
                name, (point[0], point[1]), xytext=(6, 6), textcoords="offset points", fontsize=8
            )
        labels = ()
    for k, group in enumerate(dict.fromkeys(labels or ("nodes",))):
        chosen = [i for i in range(len(points)) if not labels or labels[i] == group]
        axes.scatter(
            [points[i][0] for i in chosen],
            [points[i][1] for i in chosen],
            s=[20.0 + 40e3 * min(coordinates[i].height, 0.02) for i in chosen],
            color=COLOURS[k % len(COLOURS)],
            alpha=0.7,
            edgecolor="white",
            linewidth=0.7,
            label=group,
        )
    other = typical(simulation)
    estimate = coordinates[0].distance_to(coordinates[other]) * 1e3
    truth = simulation.model.truth(0, other) * 1e3
    axes.plot(*zip(points[0], points[other], strict=True), color="#222222", marker="o")
    axes.set_aspect("equal", adjustable="datalim")
    axes.set_xlabel(
        f"milliseconds\na typical pair, joined by a line: estimated {estimate:.0f} ms, actual "
        f"{truth:.0f} ms"
    )


def draw_errors(axes: Axes, curves: dict[str, Curve]) -> None:
    """Plot the median error per round, with one labelled curve for each Vivaldi configuration."""
    for name, curve in curves.items():
        rounds, errors = zip(*curve, strict=True)
        axes.plot(rounds, errors, color=PROFILE_COLOURS[name], linewidth=2.4)
        axes.annotate(
            f"{name} {errors[-1]:.1%}",
            (rounds[-1], errors[-1]),
            xytext=(0, 20),
            textcoords="offset points",
            horizontalalignment="right",
            color=PROFILE_COLOURS[name],
            fontsize=13,
            weight="bold",
            bbox={"facecolor": "white", "edgecolor": "none", "alpha": 0.8, "pad": 2.0},
        )
    ticks = (0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0)
    axes.set_yscale("log")
    low, high = axes.get_ylim()
    axes.set_yticks(ticks, [f"{tick:.0%}" for tick in ticks])
    axes.minorticks_off()
    axes.set_ylim(low, high)
    axes.set_xlabel("pings per node")
    axes.set_title("Estimation error: median of all pairs")


def draw(
    picture: Path,
    simulations: dict[str, Simulation],
    labels: tuple[str, ...],
    curves: dict[str, Curve],
) -> None:
    """Save a figure of the simulations' results to the file `picture`.

    The figure shows the final node coordinates of each simulation, and plots the error of the
    estimated round trip times against the number of pings.
    """
    figure = Figure(figsize=(15, 5.8), dpi=120, layout="constrained")
    *maps, errors = figure.subplots(1, len(simulations) + 1)
    for axes, (name, simulation) in zip(maps, simulations.items(), strict=True):
        draw_map(axes, simulation, labels)
        axes.set_title(f"Final coordinates: {name} profile")
    draw_errors(errors, curves)
    for axes in (*maps, errors):
        axes.grid(color="#e6e6e6")
        axes.set_axisbelow(True)
        axes.spines[:].set_color("#cccccc")
    handles = maps[0].get_legend_handles_labels()
    figure.legend(
        *handles,
        loc="outside lower center",
        ncols=len(handles[1]),
        frameon=False,
        title="a larger disc has a slower access link",
    )
    figure.suptitle(
        "Network coordinates: distance on the map is round-trip time, even between nodes that "
        "never pinged each other",
        fontsize=14,
    )
    figure.savefig(picture)
