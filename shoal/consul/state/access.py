"""The rights of a request, as the functions of `state` check them."""

from __future__ import annotations

from typing import Final, Protocol

from kvstore.acl.rules import Level
from kvstore.keys import HIDDEN
from shoal.consul.errors import denied

__all__ = ["EVERYTHING", "LIST", "READ", "WRITE", "Access", "Asked", "Level", "need"]

READ: Final = Level.READ
LIST: Final = Level.LIST
WRITE: Final = Level.WRITE


class Access(Protocol):
    """The rights of a request.

    Attributes:
        lists_need_right: Whether listing keys needs the right `list`.
    """

    lists_need_right: bool

    def allows(self, resource: str, label: str, level: Level) -> bool:
        """Return whether a right is granted, such as `WRITE` on the service "web"."""

    def allows_all(self, prefix: str, level: Level) -> bool:
        """Return whether a right is granted on all keys with a prefix."""

    def may_name(self, key: str) -> bool:
        """Return whether a request may name a key or a prefix at all."""


class Everything:
    """All rights, for when access control is off."""

    lists_need_right = False

    def allows(self, resource: str, label: str, level: Level) -> bool:  # noqa: ARG002
        """Return True."""
        return True

    def allows_all(self, prefix: str, level: Level) -> bool:  # noqa: ARG002
        """Return True."""
        return True

    def may_name(self, key: str) -> bool:  # noqa: ARG002
        """Return True."""
        return True


EVERYTHING: Final = Everything()


class Asked:
    """The rights of one request, and whether anything has asked for them yet.

    Consul's own records lie in hidden keys of the same tree as the users' keys. Nobody has a right
    to a hidden key as a key, not even with all rights: so no request can cross from one to the
    other, by whatever name, prefix or operation.

    Args:
        access: The rights of the request's token.

    Attributes:
        any_asked: Whether a right was asked for.
    """

    __slots__ = ("_access", "any_asked", "lists_need_right")

    def __init__(self, access: Access) -> None:
        self._access = access
        self.any_asked = False
        self.lists_need_right = access.lists_need_right

    def allows(self, resource: str, label: str, level: Level) -> bool:
        """Return whether a right is granted; for hidden keys it never is."""
        self.any_asked = True
        if resource == "key" and label.startswith(HIDDEN):
            return False
        return self._access.allows(resource, label, level)

    def allows_all(self, prefix: str, level: Level) -> bool:
        """Return whether a right is granted on all keys with a prefix; hidden ones are none."""
        self.any_asked = True
        return self.may_name(prefix) and self._access.allows_all(prefix, level)

    def may_name(self, key: str) -> bool:
        """Return whether a key, or those with a prefix, are the users'."""
        self.any_asked = True
        return not key.startswith(HIDDEN)


def need(access: Access, resource: str, label: str, level: Level, why: str = "") -> None:
    """Refuse a request that lacks a right.

    Raises:
        ConsulError: The right is missing.
    """
    if not access.allows(resource, label, level):
        raise denied(why)
