"""Formats the report of a failed simulation: the injected faults and the relevant events."""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import zip_longest
from math import inf
from typing import Final

from shoal.testing.cluster import Cluster
from shoal.testing.sim.calls import Call
from shoal.testing.sim.fault_plan import Fault
from shoal.testing.sim.trace import Event, Kind, Trace
from shoal.testing.sim.world import World

#: The approximate maximum number of events in a failure report, not counting the events that are
#: marked as relevant to the failure and the lines around them.
EVENTS_MAX: Final = 40

#: `CONTEXT` is the number of events that a report shows before and after each important event.
#: `CALLS` is the maximum number of store calls that the report shows before such an event.
CONTEXT: Final = 2
CALLS: Final = 4

#: If exactly one event is marked as relevant to the failure, the report shows faults up to this
#: many seconds after that event.
LATER: Final = 30.0

#: A report shows the Shoal errors that a program gets up to this many seconds after a fault.
SOON: Final = 10.0

#: If a call takes more than this many seconds, a report shows the result on a separate line.
SLOW: Final = 0.1

#: The maximum number of marked events that a report shows.
MARKED_MAX: Final = 8

#: A word of an error message is treated as identifying a key or a job if at most this many output
#: lines contain the word.
RARE: Final = 8

#: The start of the explanation that pytest appends to the message of an `assert`.
_EXPLAINED: Final = re.compile(r"\n[ +]*(?:where .* = |Full diff:|Use -v|\.\.\.Full output)")
#: The headings under which pytest lists the items in which two dictionaries differ.
_DICT_HEADING: Final = re.compile(
    r"^ *(?:Differing items|(?:Left|Right) contains \d+ more items?):$", re.MULTILINE
)
#: A key in the representation of a dictionary: a string, a tuple or a number.
_DICT_KEY: Final = re.compile(
    r"""(?:^|[{,]) *(b?'[^']*'|b?"[^"]*"|\([^)]*\)|[\w.-]+): """, re.MULTILINE
)
#: The first pair of items in which two sequences differ, as pytest shows the pair.
_FIRST_DIFFERENCE: Final = re.compile(r"^ *At index \d+ diff: (.*) != (.*)$", re.MULTILINE)
_WORD: Final = re.compile(r"\w+(?:[.-]\w+)*")
_ALARMING: Final = re.compile(r"\b(ERROR|CRITICAL|WARNING)\b|^[\w.]*(Error|Exception)\b")
_OUTPUT: Final = (Kind.STDOUT, Kind.STDERR)

_DISK_ADVICE: Final = (
    "This failure involves the loss of a disk. If the program is not meant to survive that, pass "
    '`without=["disk"]` to `faults`.'
)


def format_failure(cluster: Cluster) -> str:
    """Return a report of a failed run: the injected faults, and the events around the failure."""
    world = cluster._world  # noqa: SLF001
    lines = ["Faults:", *(f"  {fault.at:8.3f} s  {fault}" for fault in cluster.faults)]
    if not cluster.faults:
        lines.append("  none")
    if world.injected["disk"] and not any(host.directories for host in world.programs()):
        lines.append(_DISK_ADVICE)
    lines.append("What happened:")
    positions = _positions(world.trace)
    events, started = _merge_requests(list(positions))
    shown = _select(events, world.trace.marked) | set(_errors(events, cluster.faults))
    has_gap = False
    for at, _, event, text in sorted(_lines(positions, shown, started), key=lambda row: row[:2]):
        if event not in shown:
            has_gap = True
            continue
        if has_gap:
            lines.append("       ...")
        has_gap = False
        sign = ">" if event in world.trace.marked else " "
        lines.append(f"{sign} {_format(at, event.host, text)}")
    return "\n".join(lines)


def _format(at: float, host: str, text: str) -> str:
    return f"{at:8.3f} s  {host} {text}"


def _positions(trace: Trace) -> dict[Event, float]:
    """Map each event, and each error that reached a program, to its position in the trace.

    The dict is in order of time.
    """
    pairs: list[tuple[Event, float]] = [(event, index) for index, event in enumerate(trace.events)]
    pairs += [(each, _call(each).position - 0.5) for each in trace.errors if _call(each).has_raised]
    return dict(sorted(pairs, key=lambda pair: (pair[0].at, pair[1])))


def _merge_requests(events: list[Event]) -> tuple[list[Event], dict[Event, Event]]:
    """Reduce the requests of each call to the last request, which has the call's outcome.

    Return the remaining events, and a dict that maps each call's last request to its first request.
    """
    requests: dict[object, list[Event]] = {}
    for event in events:
        if event.kind is Kind.CALL:
            requests.setdefault(_call(event).invocation or event, []).append(event)
    started = {each[-1]: each[0] for each in requests.values()}
    return [event for event in events if event.kind is not Kind.CALL or event in started], started


def _lines(
    positions: dict[Event, float], shown: set[Event], started: dict[Event, Event]
) -> Iterator[tuple[float, float, Event, str]]:
    """Yield the time, the position in the trace, the event and the text of each line of a report.

    A slow call has one line for the request and one line for the result. An iterator's item has
    only a line for the result. An omitted event has a line without text, unless it is a call.
    """
    for event, position in positions.items():
        if event.kind is not Kind.CALL:
            yield event.at, position, event, event.text if event in shown else ""
        elif event in shown:
            call, first = _call(event), started[event]
            if not (0.0 if call.is_iteration else SLOW) < call.ended - first.at < inf:
                yield first.at, positions[first], event, event.text
                continue
            if not call.is_iteration:
                yield first.at, positions[first], event, call.action
            yield call.ended, call.position - 0.5, event, call.completion(first.at)


def _errors(events: list[Event], faults: Sequence[Fault]) -> list[Event]:
    """Return the calls that raised a Shoal error in the program during or soon after a fault.

    If one call site on one host raises the same type of error repeatedly, only the first such call
    after each fault is returned.
    """
    starts = sorted(fault.at for fault in faults)
    periods = [(fault.at, fault.at + abs(fault.seconds)) for fault in faults]
    # A fault with a trigger point takes effect, and therefore ends, later than it is listed.
    effects = (Kind.HIT, Kind.RESUME, Kind.START)
    periods += [(each.at, each.at) for each in events if each.kind in effects and each.at > 0.0]
    found: dict[object, Event] = {}
    for event in events:
        if event.kind is Kind.CALL and (call := _call(event)).has_raised:
            number = bisect_right(starts, call.ended)
            if number and any(start <= call.ended <= end + SOON for start, end in periods):
                found.setdefault((number, event.host, call.source, type(call.outcome)), event)
    return list(found.values())


def mark(trace: Trace, error: BaseException) -> None:
    """Find output lines that may explain a failed assertion, and add them to `trace.marked`.

    The failure report highlights the marked lines. This function looks for a word of the
    assertion's message that occurs in at least one and at most `RARE` output lines, and marks those
    lines. If the message contains pytest's diff of two dictionaries or sequences, the function
    looks for the word in the items that differ.

    Do nothing if `trace.marked` already contains events, for example from a failed check.
    """
    if trace.marked:
        return
    written: dict[str, list[Event]] = {}
    for event in trace.of(*_OUTPUT):
        for word in set(_WORD.findall(str(event.detail))):
            written.setdefault(word, []).append(event)
    text = str(error)
    explained = re.findall(r"(?:where|and) +(\S+) = ", text)  # the results of `len` and the like
    for part in text.split("\nassert ", 1) if isinstance(error, AssertionError) else ():
        for word in _candidates(_EXPLAINED.split(part)[0]):
            if word not in explained and len(written.get(word, ())) in range(1, RARE + 1):
                trace.marked += written[word]
                return


def _candidates(text: str) -> list[str]:
    """Return the words of an assertion's message that may identify the failure, best first."""
    _, *sections = _DICT_HEADING.split(text)
    if sections:  # keys identify an item better than values do
        items = "".join(sections)
        parts = [*_DICT_KEY.findall(items), items]
    elif pair := _FIRST_DIFFERENCE.search(text):  # the longer sequence has the extra item
        parts = [pair[1], pair[2]] if "Left contains" in text else [pair[2], pair[1]]
    else:
        parts = [text]
    return [word for part in parts for word in reversed(_WORD.findall(part))]


def _is_notable(event: Event) -> bool:
    return event.at > 0.0 and event.kind not in (*_OUTPUT, Kind.CALL)


def _select(events: list[Event], marked: list[Event]) -> set[Event]:
    """Select the trace events to show in the report of a failure."""
    story = [event for event in events if event.kind is not Kind.CALL]
    places = {event: place for place, event in enumerate(story)}
    marked = sorted(dict.fromkeys(marked), key=places.__getitem__)[-MARKED_MAX:]

    def around(event: Event) -> list[Event]:
        return story[max(0, places[event] - CONTEXT) : places[event] + CONTEXT + 1]

    # Later events explain a lost value; earlier events explain a duplicate.
    end = len(story) if len(marked) < 2 else places[marked[-1]] + 1
    notable = [event for event in story[:end] if _is_notable(event)]
    if len(marked) == 1:
        notable = [event for event in notable if event.at < marked[0].at + LATER]
        notable.sort(key=lambda event: -abs(event.at - marked[0].at))
    alarming = [
        event
        for event in story[:end]
        if event.kind is Kind.STDERR and _ALARMING.search(str(event.detail))
    ]
    background: dict[Event, None] = {}
    for event in reversed(notable):
        if len(background) < EVENTS_MAX:
            background |= dict.fromkeys(around(event))
    shown = {*background, *alarming[-CALLS:], *(each for event in marked for each in around(event))}
    if not marked:
        shown.update(story[-2 * CONTEXT - 1 :])
    hits = [event for event in background if event.kind is Kind.HIT]
    for event in (*marked, *hits[:2]):
        shown.update(_calls_before(events, event))
    for event in (each for each in background if each.kind in (Kind.KILL, Kind.PAUSE)):
        calls = _calls_before(events, event)  # the call that the fault interrupted
        shown.update([each for each in calls if _call(each).ended > event.at][:1])
    return shown | set(_calls_about(events, marked))


def _call(event: Event) -> Call:
    assert isinstance(event.detail, Call)
    return event.detail


def _calls_before(events: list[Event], event: Event) -> list[Event]:
    """Return up to `CALLS` store calls that preceded `event` in the same process, newest first."""
    calls: list[Event] = []
    for earlier in reversed(events[: events.index(event)]):
        if earlier.host == event.host:
            if earlier.kind is Kind.START or len(calls) == CALLS:
                break
            if earlier.kind is Kind.CALL:
                calls.append(earlier)
    return calls


def _calls_about(events: list[Event], marked: list[Event]) -> list[Event]:
    """Return the calls to the store that seem related to the printed lines in `marked`.

    A call is related if a word in the call's arguments also occurs in one of those lines. Words
    that occur in more than `RARE` calls are ignored. At most `RARE` calls are returned.
    """
    words = {word for event in marked if event.kind in _OUTPUT for word in _words(event.detail)}
    found: dict[str, list[Event]] = {word: [] for word in sorted(words)}
    for event in (each for each in events if words and each.kind is Kind.CALL):
        for word in words.intersection(_words(_call(event).arguments)):
            found[word].append(event)
    return [event for calls in found.values() if len(calls) <= RARE for event in calls][:RARE]


def _words(value: object) -> list[str]:
    return _WORD.findall(str(value))


def moment(cluster: Cluster) -> float:
    """Estimate the virtual time at which a failed run went wrong.

    The estimate is the time of the last event that the failure report highlights. If the report
    highlights no event, the last event in the trace is used instead. Printed lines, store calls and
    events at time 0 do not count for this fallback. If no event remains, the estimate is the end of
    the run.
    """
    world = cluster._world  # noqa: SLF001
    events = world.trace.marked or [event for event in world.trace.events if _is_notable(event)]
    return max((event.at for event in events), default=world.duration)


def first_difference(one: World, other: World) -> str:
    """Describe the first event in which two runs differ; return "" if they are identical."""

    def lines(world: World) -> list[str]:
        root = str(world.programs()[0].directory.parent)  # a new temporary directory for each run
        events = world.trace.events
        return [_format(each.at, each.host, each.text).replace(root, "...") for each in events]

    first = lines(one)
    for number, (left, right) in enumerate(zip_longest(first, lines(other))):
        if left != right:
            before = "".join(f"\n  both    {line}" for line in first[max(0, number - 3) : number])
            return (
                f"two runs first differ at event {number + 1}:{before}"
                f"\n  first   {left or '(the run ends)'}\n  second  {right or '(the run ends)'}"
                "\nCommon causes are state that the test or a library keeps between runs, `id()`, "
                "and iteration over a set of objects."
            )
    return ""
