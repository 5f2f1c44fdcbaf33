"""The rule of deploys: a command runs with equivalent code on the same format, or not at all.

Each server describes its class as a `Contract`. The leader merges the voters' contracts, and logs
the result before any call that depends on it. The object's code and stored format change at that
entry. A call enters the log only if all voters fulfil the contract for it, and a copy executes the
call only if its own class does.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import lru_cache, reduce
from itertools import product
from typing import Final
from zlib import crc32

import msgspec
from msgspec import Raw
from msgspec.msgpack import Decoder, encode

from shoal.runtime.node.objects.fingerprints import differ
from shoal.runtime.node.objects.schemas import Conversion, Mismatch, Schema, common, mismatch


class Code(msgspec.Struct, array_like=True, frozen=True, order=True):
    """One release of a function.

    Attributes:
        version: The version that the class declares. It covers the helpers and constants.
        since: The lowest version whose behaviour the function keeps, if its source is unchanged.
        edited_since: The same if its source has changed, which only its own guards can cover.
    """

    fingerprint: str
    version: int
    since: int
    edited_since: int

    def is_equivalent(self, other: Code, active: int) -> bool:
        """Return whether both are equivalent while the version `active` is in force."""
        is_edited = differ(self.fingerprint, other.fingerprint)
        if self.version == other.version:
            return not is_edited
        old, new = (self, other) if self.version < other.version else (other, self)
        since = new.edited_since if is_edited else new.since
        return max(active, since) == max(active, min(old.since, old.edited_since))


class Command(msgspec.Struct, array_like=True, frozen=True):
    """The releases of a command, and the types of the parameters that all of them accept.

    `parameters` is None in a manifest that Shoal 0.4 stored, which has no types.
    """

    codes: tuple[Code, ...]
    parameters: dict[str, Schema] | None = None


class Contract(msgspec.Struct, array_like=True, frozen=True):
    """A class, or what several classes have in common.

    Attributes:
        state: The stored format; empty in a manifest that Shoal 0.4 stored.
        migration: The code of `migrate_snapshot`; None unless all classes have the same.
        pythons: The minor versions of Python that run the classes.
    """

    commands: dict[str, Command]
    snapshot_version: int = 0
    state: Schema = ()
    migration: Code | None = None
    pythons: tuple[str, ...] = ()

    @property
    def format(self) -> tuple[int, Schema]:
        return self.snapshot_version, self.state

    @property
    def fingerprints(self) -> dict[str, dict[int, str]]:
        """By command, the value of `Body.fingerprints`."""
        return {
            name: {it.version: it.fingerprint for it in command.codes if it.fingerprint}
            for name, command in self.commands.items()
        }

    def has_migration_of(self, other: Contract) -> bool:
        one, two = self.migration, other.migration
        return one is not None and two is not None and one.is_equivalent(two, 0)

    def format_difference(self, other: Contract) -> str:
        """Return how the stored formats differ, apart from fields with a default; or ""."""
        if not (self.state and other.state):
            return ""
        if self.snapshot_version != other.snapshot_version:
            return f"`snapshot_version` is {self.snapshot_version}, not {other.snapshot_version}"
        return mismatch(self.state, other.state)

    def call_difference(
        self, other: Contract, method: str, parameters: Iterable[str], active: int
    ) -> str:
        """Return how a call would differ under the other contract, or ""."""
        one, two = self.commands[method], other.commands[method]
        for first, second in product(one.codes, two.codes):
            if not first.is_equivalent(second, active):
                low, high = sorted((first.version, second.version))
                raised = f"`version` changed from {low} to {high}, but the command does not test it"
                return "its source changed" if low == high else raised
        if one.parameters is not None and two.parameters is not None:
            for name in parameters:
                if name not in one.parameters or name not in two.parameters:
                    return f"its parameter `{name}` changed"
                if why := mismatch(one.parameters[name], two.parameters[name]):
                    return f"the type of its parameter `{name}` changed ({why})"
        return ""


def merge(contracts: Sequence[Contract]) -> Contract:
    """Return what the contracts have in common. Their stored formats must not differ."""
    first = next(each for each in contracts if each.state)
    commands = {}
    for name in first.commands:
        if all(name in each.commands for each in contracts):
            releases = [each.commands[name] for each in contracts]
            codes = tuple(sorted({code for each in releases for code in each.codes}))
            commands[name] = Command(codes, _common_parameters(releases))
    is_same = all(map(first.has_migration_of, contracts))
    return Contract(
        commands,
        first.snapshot_version,
        reduce(common, (each.state for each in contracts if each.state)),
        first.migration if is_same else None,
        tuple(sorted({python for each in contracts for python in each.pythons})),
    )


def _common_parameters(releases: list[Command]) -> dict[str, Schema]:
    first, *others = [each.parameters for each in releases if each.parameters is not None]
    parameters = {}
    for name, schema in first.items():
        with suppress(KeyError, Mismatch):
            parameters[name] = reduce(common, (other[name] for other in others), schema)
    return parameters


_ARGUMENTS: Final = Decoder(dict[str, Raw])
_CONTRACT: Final = Decoder(Contract)


class Narrowing:
    """Drops the fields of a call's arguments that the classes `sources` have and `target` lacks."""

    def __init__(
        self, sources: Iterable[Contract], target: Contract, method: str, parameters: Iterable[str]
    ) -> None:
        new = target.commands[method].parameters or {}
        conversions = (
            (name, Conversion(old[name], new[name], is_strict=True))
            for source in sources
            if (old := source.commands[method].parameters)
            for name in parameters
        )
        self._conversions = [(name, each) for name, each in conversions if each.changes()]

    def apply(self, data: bytes) -> bytes:
        """Return the encoded arguments; raise `Mismatch` if such a field is in use."""
        if not self._conversions:
            return data
        arguments = _ARGUMENTS.decode(data)
        for name, conversion in self._conversions:
            arguments[name] = Raw(conversion.convert(bytes(arguments[name])))
        return encode(arguments)


def checksum(data: bytes) -> int:
    """Return the number by which calls refer to an encoded contract; never 0."""
    return crc32(data) or 1


@lru_cache(maxsize=64)
def decode_contract(data: bytes) -> Contract | None:
    try:
        return _CONTRACT.decode(data)
    except (ValueError, msgspec.DecodeError):
        return None
