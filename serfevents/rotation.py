"""Key rotation: replace the gossip encryption keys of all members with one new key.

A rotation installs the new key, makes it the primary key, and removes the old keys. Each of these
stages is followed by a verification stage, which lists all members' keys to check the result. The
new key is not used until every member has it, and an old key is not removed while any member
encrypts with it. A failed member that recovers later would lack the new key. The first two
verification stages therefore stop the rotation if this member lists another as failed. A stopped
rotation reports its progress, and any member can run the rotation again.

A member that has not reached its cluster would complete every stage alone. A rotation therefore
waits for the member's first join, and stops if that join has failed.

Each stage needs a response from every member, so `KeyManager.ask_all` retries with the silent ones.

Source: the procedure of Serf's and Consul's manuals (install, use, remove), plus the verification
steps that those manuals leave to the operator.
"""

from __future__ import annotations

from collections.abc import Container
from typing import Final

from attrs import evolve

from serfevents.core import Core
from serfevents.errors import PayloadTooLarge, QueueFull, RotationRunning
from serfevents.history import History
from serfevents.keys import LIST_KEYS, KeyManager
from serfevents.keytext import decode_key, encode_key
from serfevents.member_table import MemberTable
from serfevents.membership import Membership
from serfevents.outputs import (
    KeyChange,
    KeysAnswered,
    Rotation,
    RotationAdvanced,
    RotationStopped,
    Stage,
)

#: The key sizes in bytes, for AES-128, AES-192 and AES-256.
KEY_SIZES: Final = (16, 24, 32)

#: Maximum number of failed members that are named in `RotationStopped.reason`.
NAMES_SHOWN: Final = 5

#: A completed rotation names the members that have left within this many seconds.
RECENTLY: Final = 3600.0

#: The stages on which the use of the new key and the removal of the old ones rely.
_VERIFICATIONS: Final = (Stage.VERIFY_INSTALLED, Stage.VERIFY_USED)


class KeyRotation:
    """Runs rotations of the gossip encryption key, at most one at a time."""

    __slots__ = (
        "_core",
        "_history",
        "_is_waiting",
        "_manager",
        "_membership",
        "_rotation",
        "_started_at",
        "_table",
        "_verified",
    )

    def __init__(
        self,
        core: Core,
        table: MemberTable,
        manager: KeyManager,
        history: History,
        membership: Membership,
    ) -> None:
        self._core = core
        self._history = history
        self._membership = membership
        self._started_at = core.now
        self._is_waiting = False  # for the end of the first join
        self._table = table
        self._manager = manager
        self._rotation: Rotation | None = None
        # The members that responded to the latest of `_VERIFICATIONS`.
        self._verified: Container[str] = ()

    @property
    def running(self) -> Rotation | None:
        """The progress of the current rotation, if any."""
        return self._rotation

    def begin(self, rotation: Rotation) -> None:
        """Start an encryption key rotation at its first stage, which installs the new key.

        A stopped rotation also restarts from the first stage, because members may have joined since
        the rotation stopped.
        """
        if self._rotation is not None:
            raise RotationRunning("a key rotation is already in progress")
        self._rotation = rotation = Rotation(rotation.key)
        try:
            self._start(rotation)
        except (QueueFull, PayloadTooLarge):
            self._rotation = None
            raise

    def join_ended(self) -> None:
        """Start or stop a rotation that waits for the first join."""
        if self._is_waiting and (rotation := self._rotation) is not None:
            try:
                self._start(rotation)
            except (QueueFull, PayloadTooLarge) as error:
                self._stop(rotation, str(error), None)

    def _start(self, rotation: Rotation) -> None:
        self._is_waiting = self._history.is_joining
        if self._is_waiting:
            return
        if self._history.is_stranded:
            reason = "this member has not reached its cluster; run the rotation after a join"
            self._stop(rotation, reason, None)
        else:
            self._ask(rotation)

    def _ask(self, rotation: Rotation) -> None:
        """Send the keyring query for the current stage of a key rotation, such as "install"."""
        match rotation.stage:
            case Stage.INSTALL:
                name, key = KeyChange.INSTALL.value, rotation.key
            case Stage.USE:
                name, key = KeyChange.USE.value, rotation.key
            case Stage.REMOVE if rotation.old_keys:
                name, key = KeyChange.REMOVE.value, rotation.old_keys[0]
            case Stage.DONE:
                self._rotation = None
                self._core.emit(RotationAdvanced(rotation, self._departed()))
                return
            case _:
                name, key = LIST_KEYS, b""
        self._manager.ask_all(name, key, self._answered)

    def _departed(self) -> tuple[str, ...]:
        """Return the absent members. To wait for them would block a cluster with constant churn."""
        since = self._core.now - RECENTLY
        entries = filter(None, map(self._table.get, self._table.left))
        names = [entry.member.name for entry in entries if entry.gone_at >= since]
        # A state exchange does not say when a member left.
        names += self._membership.unknown(leavers=self._started_at > since)
        return tuple(sorted(names))

    def _answered(self, result: KeysAnswered, responders: Container[str]) -> None:
        """Start the next stage if all members completed this one; otherwise stop."""
        rotation = self._rotation
        if rotation is None:
            return
        if rotation.stage in _VERIFICATIONS:
            self._verified = responders
        reason = result.error or _fault(rotation, result) or self._unverified(rotation)
        if reason:
            self._stop(rotation, reason, result)
            return
        rotation = _advanced(rotation, result)
        self._rotation = rotation
        if rotation.stage is not Stage.DONE:
            self._core.emit(RotationAdvanced(rotation))
        try:
            self._ask(rotation)
        except (QueueFull, PayloadTooLarge) as error:
            self._stop(rotation, str(error), None)

    def _unverified(self, rotation: Rotation) -> str:
        """Return a reason to stop if the next step could lock a member out; otherwise "".

        Such a step uses the new key or removes an old one. Every live member has responded to a
        verification at its end, but one that joins later may encrypt with a second old key.
        """
        if rotation.stage in _VERIFICATIONS:
            if failed := sorted(self._table.failed):
                names = ", ".join(failed[:NAMES_SHOWN]) + ", ..." * (len(failed) > NAMES_SHOWN)
                return (
                    f"failed members would be locked out: {names}; wait until those members are "
                    "back, or remove them with force_leave"
                )
        elif rotation.stage is not Stage.REMOVE or len(rotation.old_keys) <= 1:
            return ""
        if any(entry.member.name not in self._verified for entry in self._table.active):
            return "a member joined during the rotation; run the rotation again"
        return ""

    def _stop(self, rotation: Rotation, reason: str, result: KeysAnswered | None) -> None:
        self._rotation = None
        self._core.emit(RotationStopped(rotation, reason, result))

    def stop(self) -> None:
        """Stop the rotation, because this member is stopping."""
        if self._rotation is not None:
            self._stop(self._rotation, "this member is stopping", None)


def _fault(rotation: Rotation, result: KeysAnswered) -> str:
    """Return why the members' key lists fail the stage's verification, or ""."""
    key = encode_key(rotation.key)
    match rotation.stage:
        case Stage.VERIFY_INSTALLED:
            count = dict(result.keys).get(key, 0)
            if count < result.members:
                return f"only {count}/{result.members} members report the new key as installed"
            if not all(_is_key(text) for text, _ in result.keys):
                return "a member reports a key that is not valid"
        case Stage.VERIFY_USED:
            count = dict(result.primary_keys).get(key, 0)
            if count < result.members:
                return f"only {count}/{result.members} members report the new key as primary"
        case Stage.VERIFY_REMOVED:
            if others := [text for text, _ in result.keys if text != key]:
                return f"{len(others)} other keys are still installed"
        case _:
            pass
    return ""


def _is_key(text: str) -> bool:
    try:
        decode_key(text)
    except ValueError:
        return False
    return True


def _advanced(rotation: Rotation, result: KeysAnswered) -> Rotation:
    """Return the state of the key rotation `rotation` after its current step has succeeded.

    The `REMOVE` stage has one step for each old key.
    """
    match rotation.stage:
        case Stage.VERIFY_INSTALLED:
            seen = [decode_key(text) for text, _ in result.keys]
            old = tuple(key for key in seen if key != rotation.key)
            return evolve(rotation, stage=Stage.USE, old_keys=old)
        case Stage.REMOVE if len(rotation.old_keys) > 1:
            return evolve(rotation, old_keys=rotation.old_keys[1:])
        case Stage.REMOVE:
            return evolve(rotation, stage=Stage.VERIFY_REMOVED, old_keys=())
        case stage:
            return evolve(rotation, stage=_NEXT[stage])


_NEXT: Final = {
    Stage.INSTALL: Stage.VERIFY_INSTALLED,
    Stage.USE: Stage.VERIFY_USED,
    Stage.VERIFY_USED: Stage.REMOVE,
    Stage.VERIFY_REMOVED: Stage.DONE,
}


def check_rotation(rotation: bytes | Rotation) -> Rotation:
    """Validate the argument of `rotate_keys`, and return the argument as a `Rotation`."""
    if isinstance(rotation, bytes):
        rotation = Rotation(rotation)
    if not isinstance(rotation, Rotation):
        kind = type(rotation).__name__
        raise TypeError(f"rotation must be an encryption key (bytes) or a Rotation, not {kind}")
    if rotation.stage is Stage.DONE:
        raise ValueError("this key rotation is already complete and cannot be resumed")
    for key in (rotation.key, *rotation.old_keys):
        check_key(key)
    return rotation


def check_key(key: bytes) -> bytes:
    """Check that `key` is a valid AES key, and return it unchanged."""
    if not isinstance(key, bytes):
        raise TypeError(f"a key must be bytes, not {type(key).__name__}")
    if len(key) not in KEY_SIZES:
        raise ValueError(f"a key must have 16, 24 or 32 bytes, not {len(key)}")
    return key
