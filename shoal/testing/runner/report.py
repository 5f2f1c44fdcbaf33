"""What a failure tells: in words, and as a page that plays the seconds before it."""

from __future__ import annotations

import re
from bisect import bisect_right
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import raft.testing.tracing
from memberlist.testing.tracer import Record, Tracer
from memberlist.testing.tracing import packet
from shoal.testing.holders import PRINTS, REPORTS
from shoal.visualise.film import Film, Stage
from shoal.visualise.page import page
from shoal.visualise.watching import RECORDS_MAX, last_seconds

if TYPE_CHECKING:
    from shoal.testing.cluster import Cluster
    from shoal.testing.sim.network import Network

#: Lines of a report that tell what happened, and those beside each that matters.
STORY: Final = 40
BESIDE: Final = 2

#: Seconds that a page shows before what matters, and after it.
BEFORE: Final = 20.0
AFTER: Final = 2.0

#: How many lines may have a word of an error's text that tells what it is about: a key, a number.
RARE: Final = 8

#: Where an error's text no longer says what is wrong: there `pytest` explains it.
_EXPLAINED: Final = re.compile(r"\n[ +]*(?:where .* = |Full diff:|Use -v|\.\.\.Full output)")
_WORD: Final = re.compile(r"\w+(?:[.-]\w+)*")

_ABOUT: Final = "What the programs did, and their servers' messages. Step back to see how it began."


def format_failure(cluster: Cluster) -> str:
    """Return what failed in a cluster, and what each process did then."""
    lines = ["Faults:", *(f"  {fault.at:8.3f} s  {fault}" for fault in cluster.faults)]
    lines += ["  none" for _ in range(not cluster.faults)]
    lines += ["What happened:"]
    story = sorted(cluster.story, key=lambda event: event[0])
    before = 0
    for number in _shown(story, cluster.moments):
        if number > before:
            lines.append("       ...")
        before = number + 1
        at, host, what = story[number]
        lines.append(f"  {at:8.3f} s  {host} {what}")
    return "\n".join(lines)


def note(cluster: Cluster, error: BaseException) -> None:
    """Note when the programs wrote of what a test's error is about, unless a check has noted it."""
    if cluster.moments or not cluster.has_returned:  # a program that fails ends the story
        return
    written: dict[str, list[float]] = {}
    for at, _, what in cluster.story:
        if what.startswith((PRINTS, REPORTS)):
            for word in set(_WORD.findall(what.partition(" ")[2])):
                written.setdefault(word, []).append(at)
    text = str(error)
    explained = re.findall(r"(?:where|and) +(\S+) = ", text)  # the results of `len` and the like
    for part in text.split("\nassert ", 1):  # first what the test says itself
        for word in reversed(_WORD.findall(_EXPLAINED.split(part)[0])):
            if word not in explained and len(written.get(word, ())) in range(1, RARE + 1):
                cluster.moments += written[word]
                return


def _marks(story: list[tuple[float, str, str]], moments: list[float]) -> list[int]:
    """Return which events matter: where a check has failed, and what is no ordinary output."""
    times = [at for at, *_ in story]
    marks = {bisect_right(times, moment) - 1 for moment in moments}
    marks |= {
        number
        for number, (at, _, what) in enumerate(story)
        if at > 0.0 and not what.startswith((PRINTS, REPORTS))
    }
    return sorted(marks - {-1})


def _shown(story: list[tuple[float, str, str]], moments: list[float]) -> list[int]:
    marks = _marks(story, moments) or [len(story) - 1 - BESIDE]
    end = bisect_right(story, max(moments), key=lambda event: event[0]) if moments else len(story)
    shown = {
        number
        for mark in marks
        for number in range(mark - BESIDE, mark + BESIDE + 1)
        if 0 <= number < min(len(story), end + BESIDE)
    }
    return sorted(shown)[-STORY:]


def moment(cluster: Cluster) -> float:
    """Return the time that a picture of the failure has to show."""
    story = sorted(cluster.story, key=lambda event: event[0])
    if cluster.moments:
        return max(cluster.moments)
    marks = _marks(story, [])
    return story[marks[-1]][0] if marks else cluster.now


@contextmanager
def drawn(
    cluster: Cluster, network: Network, path: str | PathLike[str], at: float
) -> Iterator[None]:
    """If the body fails, write a page that plays the seconds around a moment."""
    records: deque[Record] = deque(maxlen=RECORDS_MAX)

    def write(record: Record) -> None:
        if record["kind"] != "event" and record["time"] <= at + AFTER:
            records.append(record)

    def state(name: str) -> Record:
        store = network.machines[name].store
        if store is None:
            return {}
        known = raft.testing.tracing.state(store.raft)
        return {key: _named(known[key]) for key in ("role", "term", "leader")}

    tracer = Tracer(network, write, message=_message, state=state, effects=())
    try:
        yield
    except BaseException as error:  # `pytest.fail` raises no `Exception`
        tracer.stop()
        told = [
            {"time": when, "node": host, "kind": "event", "type": "Told", "text": what}
            for when, host, what in cluster.story
            if when <= at + AFTER
        ]
        for record in told:  # a fault is no node of the picture
            if record["node"] not in cluster.hosts:
                record.update(node="", text=f"{record['node']} {record['text']}")
        why = str(error).partition("\n")[0]
        broken = {"time": at, "node": "", "kind": "broken", "rule": type(error).__name__}
        every = [*records, *told, {**broken, "why": why}]
        shown = deque(sorted(every, key=lambda record: float(record["time"])))
        film = Film("failure", title="A simulation failed", about=_ABOUT, speed=0.5)
        film.stages.append(Stage(records=last_seconds(shown, BEFORE + AFTER)))
        Path(path).write_text(page([film]), encoding="utf-8")
        raise
    finally:
        tracer.stop()


def _message(method: str, args: tuple[Any, ...]) -> Record:
    """Return the contents of a message between servers, or of a packet of the gossip."""
    return raft.testing.tracing.message(args[0]) if method == "receive" else packet(args[0])


def _named(value: Any) -> Any:
    """Return a text with the names of hosts in the place of their servers' ids."""
    return re.sub(r"\.[0-9a-f]{12}\b", "", value) if isinstance(value, str) else value
