"""Checks that keep a witness, whose log has no commands, from becoming a full member."""

from __future__ import annotations

from raft.entries import Entries
from raft.membership.configuration import Configuration
from raft.server.core import Core


def _configurations(core: Core) -> list[Configuration]:
    log = core.log
    configurations = [] if core.snapshot is None else [core.snapshot.configuration]
    marks = log.marks(log.base_index + 1, log.last_index)
    return configurations + [each for _, each in marks if each is not None]


def _is_joining_as_witness(core: Core) -> bool:
    """Return whether this server has been sent a witness's log, but not yet the entry that adds it.

    Such a log has a snapshot without data, or no-op entries that do not begin a term.
    """
    if any(core.id in configuration.members for configuration in _configurations(core)):
        return False
    log = core.log
    return (core.snapshot is not None and not core.snapshot.data) or any(
        configuration is None and log.term_at(index - 1) == log.term_at(index)
        for index, configuration in log.marks(log.base_index + 1, log.last_index)
    )


def witnesses(core: Core) -> set[str]:
    """Return the servers that were witnesses in the last known configuration that lists them."""
    found: set[str] = set()
    for configuration in _configurations(core):
        found.difference_update(configuration.members)
        found.update(configuration.witnesses)
    return found


def promotes(core: Core, entries: Entries) -> bool:
    """Return whether `entries` make this server a full member although it has been a witness.

    A leader refuses such a change, unless `Configuration.removed_witnesses` lacks the server.
    """
    roles = [
        core.id in configuration.witnesses
        for index, configuration in entries.marks
        if configuration is not None
        and core.id in configuration.members
        and core.log.term_at(index) != entries.term_at(index)
    ]
    return bool(roles) and not roles[-1] and core.id in witnesses(core)


def check_roles(core: Core, configuration: Configuration) -> None:
    """Raise `ValueError` if a forced `configuration` makes a witness a full member."""
    known = witnesses(core) | ({core.id} if _is_joining_as_witness(core) else set())
    _, last = core.configuration_at(core.log.last_index)
    for member in configuration.members:
        if member in configuration.witnesses or not (member in known or last.was_witness(member)):
            continue
        remedy = (
            "force the configuration on a server that is not a witness"
            if member == core.id
            else "list it in `witnesses`, or leave it out"
        )
        raise ValueError(f"{member} is a witness, so its log has no commands: {remedy}")
