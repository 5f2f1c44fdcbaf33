"""Checks whether a correct store could have produced the clients' histories."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from math import inf

from kvstore.testing import (
    CompareAndSet,
    Operation,
    Read,
    Registers,
    Verdict,
    Write,
    check,
)
from tests.nemesis.history import REGISTERS, Change, Held, History, Note

#: Begins the name of a holder that is a server, which took the servers' lock for a client.
SERVER_OF = "the server of "


def gather(notes: Sequence[Note], final: Sequence[str], read: float = inf) -> History:
    """Build a `History` from the clients' records.

    Args:

        notes: The records of all clients.
        final: The added keys that the store contains at the end.
        read: The time at which `final` was read. Additions acknowledged later may be missing.
    """
    answers = {
        (note.client, note.details["call"]): note
        for note in notes
        if note.what in {"answer", "nothing"}
    }
    registers: list[Operation] = []
    added: set[str] = set()
    repeated: set[str] = set()
    unsure: set[str] = set()
    writes: list[tuple[float, float]] = []
    watches: list[list[Change]] = []
    current: dict[str, list[Change]] = {}
    for note in notes:
        details = note.details
        if note.what == "watch":
            current[note.client] = []
            watches.append(current[note.client])
        elif note.what == "change":
            current[note.client].append(Change(**details))
        elif note.what == "call":
            answer = answers.get((note.client, details["call"]))
            if answer is not None and answer.what == "nothing":
                continue  # it did not happen
            if details["kind"] == "add":
                is_sure = answer is not None and answer.at < read
                (added if is_sure else unsure).add(details["key"])
                if answer is not None and not answer.details["answer"]:
                    repeated.add(details["key"])
            else:
                registers.append(_operation(note, answer))
            if details["kind"] != "read" and answer is not None:
                writes.append((note.at, answer.at))
    return History(
        registers=tuple(registers),
        added=frozenset(added),
        repeated=frozenset(repeated),
        unsure=frozenset(unsure),
        final=tuple(final),
        held=tuple(_holdings(notes)),
        watches=tuple(map(tuple, watches)),
        lost_watches=tuple(note.client for note in notes if note.what == "watch lost"),
        writes=tuple(sorted(writes)),
        orders=tuple(tuple(note.details["numbers"]) for note in notes if note.what == "order"),
        expired_leases=tuple(note.details["expired"] for note in notes if note.what == "leases"),
    )


def _operation(note: Note, answer: Note | None) -> Operation:
    """Return a register operation, built from its call record and response record."""
    details = note.details
    key, value = details["key"], details.get("value")
    request: Read | Write | CompareAndSet = Read(key)
    if details["kind"] == "write":
        request = Write(value, key)
    elif details["kind"] == "compare":
        request = CompareAndSet(details["old"], value, key)
    # Two requests of one client never overlap in its notes, so each gets a row of its own.
    client = f"{note.client} {details['call']}"
    if answer is None:
        return Operation(client, request, note.at)
    return Operation(client, request, note.at, answer.at, answer.details["answer"])


def _holdings(notes: Sequence[Note]) -> Iterator[Held]:
    """Yield the interval during which each holder was certain that it held the lock."""
    said: dict[tuple[str, int], list[Note]] = {}
    for note in notes:
        if note.what == "held" and note.details["fencing"]:
            said.setdefault((note.client, note.details["fencing"]), []).append(note)
        elif note.what == "token":  # held at one moment between the request and the note
            details = note.details
            yield Held(f"{SERVER_OF}{note.client}", details["fencing"], note.at, details["asked"])
    for (client, fencing), some in said.items():
        # `is_held` was true at a moment between the question and the note. So it was held from the
        # first note at the latest, and until the last question at least.
        yield Held(client, fencing, some[0].at, some[-1].details["asked"])


def judge(history: History) -> list[str]:
    """Return a description of each consistency violation in `history`."""
    return [
        *_registers(history),
        *_elements(history),
        *_locks(history),
        *_watches(history),
        *_orders(history),
        *(f"{count} renewed leases expired" for count in history.expired_leases if count),
    ]


def _registers(history: History) -> Iterator[str]:
    # The search is exponential in the writes with an unknown outcome. Such a write may never take
    # effect, so a linearization that omits those that nobody saw is one of the whole history.
    seen = {each.output for each in history.registers if isinstance(each.input, Read)}
    seen |= {change.value for watch in history.watches for change in watch}
    likely = [it for it in history.registers if it.returned is not None or _written(it) in seen]
    for operations in (likely, history.registers):
        report = check(Registers(), operations, allow_empty=True)
        if report.verdict is Verdict.LEGAL:
            return
    yield f"registers: {report}"


def _written(operation: Operation) -> object:
    match operation.input:
        case Write(value) | CompareAndSet(_, value):
            return value
    return None


def _elements(history: History) -> Iterator[str]:
    final = set(history.final)
    if lost := history.added - final:
        yield f"acknowledged and lost: {sorted(lost)}"
    if history.repeated:
        yield f"applied twice: {sorted(history.repeated)}"
    if strange := final - history.added - history.unsure:
        yield f"never added: {sorted(strange)}"


def _locks(history: History) -> Iterator[str]:
    for is_server in False, True:
        yield from _lock(
            [it for it in history.held if it.client.startswith(SERVER_OF) == is_server]
        )


def _lock(holders: Sequence[Held]) -> Iterator[str]:
    last = None  # of the holders with lower tokens, the one that ended last
    for one, other in pairwise(sorted(holders, key=lambda held: held.fencing)):
        last = one if last is None or one.end > last.end else last
        if one.fencing == other.fencing:
            yield f"one fencing number for two: {one} {other}"
        elif other.begin < last.end:
            yield f"two holders at once, or numbers that don't grow: {last} {other}"


def _watches(history: History) -> Iterator[str]:
    if history.lost_watches:
        yield f"watches that ended though all servers have the history: {history.lost_watches}"
    every = sorted({change for watch in history.watches for change in watch}, key=_place)
    for watch in history.watches:
        told = list(watch[len(REGISTERS) :])  # the first may be what was there
        if told and told != [c for c in every if _place(told[0]) <= _place(c) <= _place(told[-1])]:
            yield f"a watch missed changes, or told them twice or in another order: {watch}"


def _orders(history: History) -> Iterator[str]:
    pairs = {pair for order in history.orders for pair in pairwise(order) if pair[0] >= pair[1]}
    for later, earlier in sorted(pairs):
        yield f"a session's write {earlier} was applied after its write {later}"


def _place(change: Change) -> tuple[int, str]:
    return change.revision, change.key
