"""Users and roles, and their permissions on keys.

Changes to users and roles have a separate revision counter, and do not advance the store's
revision.

Source: etcd server/auth/store.go, api/v3rpc/rpctypes/error.go.
"""

from __future__ import annotations

from typing import Any, Final

import attrs

from kvstore.dialects.etcd.messages import Code, EtcdError
from shoal.runtime.servers.etcd.state.permissions import (
    NO_END,
    READ_AND_WRITE,
    Permission,
    covers,
    interval,
)

#: The name of the role that has all permissions, and also the name of the administrator user.
ROOT: Final = "root"


def refused(words: str, code: Code = Code.FAILED_PRECONDITION) -> EtcdError:
    """Return an `EtcdError` whose message is `words` with the prefix `etcdserver: `."""
    return EtcdError(code, f"etcdserver: {words}")


@attrs.define
class User:
    """A user.

    Attributes:
        password: The bcrypt hash of the password. Empty if the user has no password, and must
            authenticate with a client certificate.
        roles: The names of the user's roles.
    """

    password: bytes
    roles: set[str] = attrs.field(factory=set)


class Users:
    """All users and roles.

    Attributes:
        is_enabled: Whether authentication is enabled.
        revision: The auth revision, which starts at 1 and increases with each change to users,
            roles or `is_enabled`.
        users: The users by name.
        roles: Maps each role name to the role's permissions, which are indexed by
            `(key, range_end)`.
    """

    def __init__(self) -> None:
        self.is_enabled = False
        self.revision = 1
        self.users: dict[str, User] = {}
        self.roles: dict[str, dict[tuple[bytes, bytes], Permission]] = {}

    # --- permissions

    def is_root(self, name: str) -> bool:
        """Return whether the user `name` has the `root` role, which grants all permissions."""
        user = self.users.get(name)
        return user is not None and ROOT in user.roles

    def check_known(self, name: str) -> None:
        """Reject an anonymous request while authentication is enabled.

        Raises:
            EtcdError: Authentication is enabled, and the user name `name` is empty.
        """
        if self.is_enabled and not name:
            raise refused("user name is empty", Code.INVALID_ARGUMENT)

    def check_root(self, name: str) -> None:
        """While authentication is enabled, reject a user that does not have the `root` role.

        Raises:
            EtcdError: The user does not have the `root` role.
        """
        self.check_known(name)
        if self.is_enabled and not self.is_root(name):
            raise refused("permission denied", Code.PERMISSION_DENIED)

    def check_keys(self, name: str, kind: int, key: bytes, range_end: bytes = b"") -> None:
        """Check that the user `name` has permission to access a key range.

        `kind` is the required access: `READ` or `WRITE`. The check is skipped if authentication is
        disabled.

        Raises:
            EtcdError: The permission is missing.
        """
        if not self.is_enabled:
            return
        self.check_known(name)
        user = self.users.get(name)
        if user is not None and ROOT in user.roles:
            return
        roles = () if user is None else user.roles
        permissions = [each for role in roles for each in self.roles.get(role, {}).values()]
        if not covers(permissions, kind, interval(key, range_end)):
            raise refused("permission denied", Code.PERMISSION_DENIED)

    # --- changes

    def enable(self) -> None:
        """Enable authentication."""
        if ROOT not in self.users:
            raise refused("root user does not exist")
        if not self.is_root(ROOT):
            raise refused("root user does not have root role")
        if not self.is_enabled:
            self.is_enabled = True
            self.revision += 1

    def disable(self) -> None:
        """Disable authentication."""
        if self.is_enabled:
            self.is_enabled = False
            self.revision += 1

    def add_user(self, name: str, password: bytes) -> None:
        """Add a user; `password` is the password's hash."""
        if not name:
            raise refused("user name is empty", Code.INVALID_ARGUMENT)
        if name in self.users:
            raise refused("user name already exists")
        self.users[name] = User(password)
        self.revision += 1

    def user(self, name: str) -> User:
        """Return the user `name`; raise `EtcdError` if there is no such user."""
        if name not in self.users:
            raise refused("user name not found")
        return self.users[name]

    def delete_user(self, name: str) -> None:
        """Delete a user."""
        self._keep_root(name)
        self.user(name)
        del self.users[name]
        self.revision += 1

    def change_password(self, name: str, password: bytes) -> None:
        """Replace the password hash of the user `name` with the bcrypt hash `password`."""
        self.user(name).password = password
        self.revision += 1

    def grant_role(self, name: str, role: str) -> None:
        """Give a user a role."""
        user = self.user(name)
        if role != ROOT:
            self.role(role)
        if role not in user.roles:
            user.roles.add(role)
            self.revision += 1

    def revoke_role(self, name: str, role: str) -> None:
        """Revoke a role from a user."""
        if role == ROOT:
            self._keep_root(name)
        user = self.user(name)
        if role not in user.roles:
            raise refused("role is not granted to the user")
        user.roles.remove(role)
        self.revision += 1

    def add_role(self, name: str) -> None:
        """Add a role without permissions."""
        if not name:
            raise refused("role name is empty", Code.INVALID_ARGUMENT)
        if name in self.roles:
            raise refused("role name already exists")
        self.roles[name] = {}
        self.revision += 1

    def role(self, name: str) -> dict[tuple[bytes, bytes], Permission]:
        """Return the permissions of a role."""
        if name not in self.roles:
            raise refused("role name not found")
        return self.roles[name]

    def permissions(self, name: str) -> list[Permission]:
        """Return the permissions of the role `name`, sorted by the first key of their ranges.

        For the root role, the result is always one permission to read and write all keys.
        """
        role = self.role(name)
        if name == ROOT:
            return [Permission(READ_AND_WRITE, b"", NO_END)]
        return [role[key] for key in sorted(role)]

    def delete_role(self, name: str) -> None:
        """Delete a role, and revoke the role from all users."""
        self._keep_root(name)
        self.role(name)
        del self.roles[name]
        for user in self.users.values():
            user.roles.discard(name)
        self.revision += 1

    def grant(self, name: str, permission: Permission) -> None:
        """Add a permission to a role, or replace the role's permission for the same range."""
        start, end = interval(permission.key, permission.range_end)
        if end is not None and end <= start:
            raise refused("invalid auth management", Code.INVALID_ARGUMENT)
        self.role(name)[permission.key, permission.range_end] = permission
        self.revision += 1

    def revoke(self, name: str, key: bytes, range_end: bytes) -> None:
        """Revoke a permission from a role."""
        if self.role(name).pop((key, range_end), None) is None:
            raise refused("permission is not granted to the role")
        self.revision += 1

    def _keep_root(self, name: str) -> None:
        """Raise `EtcdError` if `name` is `root` and authentication is enabled.

        This check protects the user `root` and the role `root` from removal.
        """
        if self.is_enabled and name == ROOT:
            raise refused("invalid auth management", Code.INVALID_ARGUMENT)

    # --- snapshots

    def export(self) -> list[Any]:
        """Return the authentication state for a snapshot: `[is_enabled, revision, users, roles]`.

        The users and roles are sorted, so that all servers return the same value.
        """
        users = [
            [name, user.password, sorted(user.roles)] for name, user in sorted(self.users.items())
        ]
        roles = [
            [name, [attrs.astuple(role[key]) for key in sorted(role)]]
            for name, role in sorted(self.roles.items())
        ]
        return [self.is_enabled, self.revision, users, roles]

    @classmethod
    def restore(cls, exported: list[Any]) -> Users:
        """Rebuild the users and roles from the result of `export`."""
        made = cls()
        made.is_enabled, made.revision, users, roles = exported
        made.users = {name: User(password, set(names)) for name, password, names in users}
        for name, permissions in roles:
            each = [Permission(*fields) for fields in permissions]
            made.roles[name] = {(found.key, found.range_end): found for found in each}
        return made
