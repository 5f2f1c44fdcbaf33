"""Lets a gossip member change its encryption keys at runtime, and save them to a file."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from memberlist import Keyring
from serfevents import KeyChange, KeysAnswered, Status
from shoal.errors import CannotStart
from shoal.runtime.member.application import Application
from shoal.runtime.member.core import MemberCore
from shoal.runtime.serf.files import FileError, read_keyring, write_keyring
from shoal.runtime.servers.consul.rules.networks import Networks
from shoal.serf.agent import StoreKeys

LOGGER = logging.getLogger("shoal.consul.keyring")

_KEY_SIZES: Final = (16, 24, 32)

#: Consul's error message for a gossip encryption key of the wrong size, by keyring operation.
#: Removing a key of the wrong size is not an error.
_WRONG_KEY: Final = {
    KeyChange.INSTALL: "key size must be 16, 24 or 32 bytes",
    KeyChange.USE: "Requested key is not in the keyring",
    KeyChange.REMOVE: "",
}


class GossipKeys(Application):
    """The encryption keys and allowed networks of a member of the LAN or WAN gossip pool.

    Args:
        file: The file in which the keys are saved. If it exists, its keys are used instead of
            the member's `key`.
        allowed: The CIDR networks from which gossip is accepted. If empty, any address is allowed.

    Attributes:
        core: The member that has this object as its application. Set it before the start.
    """

    core: MemberCore

    def __init__(self, file: Path | None, allowed: Iterable[str]) -> None:
        self._allowed = Networks(allowed)
        self._keyring_file = file
        self._keys: list[bytes] = []
        self._key_operations: dict[int, asyncio.Future[KeysAnswered]] = {}

    def on_starting(self, keys: tuple[bytes, ...]) -> None:
        """Read the keyring file, or create it."""
        self._keys = list(keys)
        file = self._keyring_file
        if file is not None and file.exists():
            try:
                self._keys = read_keyring(file)
            except FileError as error:
                raise CannotStart(str(error)) from None
            if keys and keys[0] != self._keys[0]:
                LOGGER.warning(
                    "%s: using the keyring file %s and ignoring `encrypt`", self.core.name, file
                )
        elif file is not None and keys and (problem := self._store_keys(keys)):
            raise CannotStart(f"{file}: {problem}")

    def gossip_options(self, keys: tuple[bytes, ...]) -> dict[str, Any]:  # noqa: ARG002
        """Return the keyring, and the filters for the allowed networks."""
        keyring = Keyring(self._keys) if self._keys else None
        return {
            "keyring": keyring,
            "stores_keys": self._keyring_file is not None,
            "accept": lambda node: self._allowed.has(node.address[0]),
            "hears": self._allowed.has,
        }

    async def gossip_keys(self, change: KeyChange | None, key: bytes) -> KeysAnswered:
        """Request that all members install, use or remove the gossip encryption key `key`.

        If `change` is None, request that the members list their keys instead. Return the members'
        combined responses.
        """
        if change is not None and len(key) not in _KEY_SIZES:
            return self._refuse_key(_WRONG_KEY[change])
        if change is None:
            number = self.core.call(self.core.machine.list_keys)
        else:
            number = self.core.call(self.core.machine.change_key, change, key)
        self._key_operations[number] = asyncio.get_running_loop().create_future()
        try:
            return await self._key_operations[number]
        finally:
            del self._key_operations[number]

    def _refuse_key(self, text: str) -> KeysAnswered:
        """Return the result of a keyring operation whose key has an invalid size.

        No query is sent. Instead, this method builds a result in which every live member responds
        with the error message `text`. If `text` is empty, every live member reports success.
        """
        names = [peer.name for peer in self.core.known if peer.status is Status.ALIVE]
        count, said = len(names), tuple((name, text) for name in names if text)
        return KeysAnswered(0, "", count, count, len(said), said, (), ())

    def on_output(self, output: object) -> bool:
        """Complete keyring operations, and save changed keys."""
        match output:
            case KeysAnswered(number) if number in self._key_operations:
                with suppress(asyncio.InvalidStateError):  # the future was just cancelled
                    self._key_operations[number].set_result(output)
            case StoreKeys(number, keys):
                self.core.call(self.core.machine.keys_stored, number, error=self._store_keys(keys))
            case _:
                return False
        return True

    def _store_keys(self, keys: tuple[bytes, ...]) -> str:
        """Write the keys to the keyring file; return an error message, or "" on success."""
        assert self._keyring_file is not None, "`StoreKeys` requires a keyring file"
        try:
            self._keyring_file.parent.mkdir(parents=True, exist_ok=True)
            write_keyring(self._keyring_file, keys)
        except OSError as error:
            LOGGER.exception(
                "%s: cannot write the keyring file %s", self.core.name, self._keyring_file
            )
            return f"Failed to write keyring file: {error.strerror}"
        return ""
