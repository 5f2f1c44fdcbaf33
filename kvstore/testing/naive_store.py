"""A naive reference model of the store: commands are implemented by copying and scanning.

`NaiveStore` returns the results that `kvstore.Store` must return. A few details may differ, such as
the internal fields of records and the `index` in the result of a read.

`NaiveStore` shares data types (such as commands, results and entries), small helper functions and
the access control code with `Store`. The model implements each command independently, and is not
optimised. Keys are in a dict, the history is a list of copies of that dict, and quotas and
deadlines are computed by full scans. Tests compare the two implementations after every command of a
random log. A failed comparison reveals a bug in one of the implementations.

Commands must be well-formed; the validation of malformed commands is tested separately.
`NaiveStore` ignores the configured history limits, so only `Compact` discards history. The model
also treats keys that begin with NUL like any other, whereas `Store` hides them and has other
permissions for them (see `kvstore.keys`). It follows the rules of its `Config.feature_level`.

>>> from kvstore.commands import Get, Put
>>> store = NaiveStore()
>>> store.apply(Put("key", b"value")).changed
True
>>> store.apply(Get("key")).result.entry.value
b'value'
"""

from __future__ import annotations

from kvstore.acl.access import Acl
from kvstore.acl.credentials import Actor
from kvstore.applying.mistakes import check_config
from kvstore.codec.levels import GATE
from kvstore.commands import Command, Rebase, effective_actor
from kvstore.config import Config
from kvstore.errors import StaleIndex
from kvstore.results import Applied, Result
from kvstore.state.sessions import Session
from kvstore.testing.naive_run import Refused, Run
from kvstore.testing.naive_state import Entries, Past, State
from kvstore.testing.naive_transactions import OPERATIONS
from kvstore.testing.naive_upkeep import UPKEEP


class NaiveStore:
    """A slow, simple reference implementation to compare with `Store`.

    Attributes:
        applied_index: The log index of the last applied command.
        clock: Logical time in milliseconds.
    """

    def __init__(self, config: Config | None = None) -> None:
        config = Config() if config is None else config
        check_config(config)
        self.applied_index = 0
        self.clock = 0
        self._state = State(config)
        self._past = Past()
        self._acl = Acl(config.acl)

    @property
    def config(self) -> Config:
        """The store's configuration: its limits and options."""
        return self._state.config

    @property
    def revision(self) -> int:
        """The revision of the last change to any key."""
        return self._past.revision

    @property
    def floor(self) -> int:
        """The oldest revision that can be read."""
        return self._past.floor

    @property
    def entries(self) -> Entries:
        """A new dictionary that maps each key in the store to the key's entry."""
        return dict(self._state.entries)

    @property
    def clock_offset(self) -> int:
        """The offset in milliseconds that is added to a command's `now` to get logical time."""
        return self._state.offset

    def sessions(self) -> tuple[Session, ...]:
        """Return the sessions in the order of their IDs."""
        return tuple(session for _, session in sorted(self._state.sessions.items()))

    def session_deadline(self, id: str) -> int | None:  # noqa: A002 - as the store has it
        """Return the logical time at which a session ends unless it is renewed, or None."""
        return self._state.deadlines.get(id)

    def lock_delay(self, key: str) -> int | None:
        """Return the time at which a key's lock delay ends, or None if no delay is active.

        The time is in milliseconds on the store's logical clock, `clock`.
        """
        until = self._state.delays.get(key, 0)
        return until if until > self.clock else None

    @property
    def next_deadline(self) -> int | None:
        """The earliest logical time at which a session or key expires, or None."""
        keys = [e.expires for e in self._state.entries.values() if e.expires is not None]
        return min([*keys, *self._state.deadlines.values()], default=None)

    def apply(
        self,
        command: Command,
        *,
        index: int | None = None,
        now: int | None = None,
        actor: Actor = None,
    ) -> Applied:
        """Apply a command and return its result and changes.

        Args:
            command: A well-formed command.
            index: The log index, which must be greater than the last applied index. None uses the
                next index.
            now: The clock of the server that proposed the command, in milliseconds. None leaves the
                store's logical time unchanged.
            actor: A `Credential`, an accessor ID, or None for the anonymous token.

        Raises:
            StaleIndex: The index is not greater than the last applied index. The store is
                unchanged.
        """
        if index is None:
            index, actor = self.applied_index + 1, effective_actor(command, actor)
        if index <= self.applied_index:
            raise StaleIndex(index, self.applied_index)
        self.applied_index = index
        if now is not None and not isinstance(command, Rebase):
            self.clock = max(self.clock, now + self._state.offset)
        state = self._state.copy()
        run = Run(
            state, self._past, self._acl, applied=index, clock=self.clock, now=now, actor=actor
        )
        try:
            result = _carry_out(run, command)
        except Refused as refused:
            return Applied(index, False, refused.refusal, ())
        run.end_revision()
        self._state = state
        return Applied(index, bool(run.changes), result, tuple(run.changes))


def _carry_out(run: Run, command: Command) -> Result:
    """Execute a command on the reference model; return the result, or raise `Refused`."""
    run.verify()
    level = run.state.config.feature_level
    if type(command) in GATE.classes and (refusal := GATE.refusal(command, level)) is not None:
        raise Refused(refusal)
    if type(command) not in OPERATIONS:
        return UPKEEP[type(command)](run, command)
    before = run.state.copy()
    result = OPERATIONS[type(command)](run, command)
    run.check_room(before)
    return result
