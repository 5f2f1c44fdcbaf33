"""Delays requests until the replicated ACL settings are as strict as this server's own.

Permissions are checked against settings in the replicated state, which the leader writes after its
election. Until then the state has no settings, or has the settings of the previous run. The gate is
local to one server. It controls which reads and proposals that server accepts, and never affects
how a log entry is applied.
"""

from __future__ import annotations

from typing import Final

from attrs import define

from shoal.consul.state.tree import Record

NOT_IN_EFFECT: Final = (
    "this server's ACL settings are not in effect yet: they are stricter than the cluster's, "
    "which change when a server with the new settings becomes the leader"
)


@define
class AclGate:
    """The ACL settings in one server's configuration.

    Attributes:
        enabled: `acl.enabled`.
        denies: Whether `acl.default_policy` is "deny".
        key_list_policy: `acl.enable_key_list_policy`.
        has_caught_up: Whether the server has applied everything that was committed before it
            started. Until then, a write could be checked against weaker settings that are still in
            the log.
    """

    enabled: bool = False
    denies: bool = False
    key_list_policy: bool = False
    has_caught_up: bool = False

    def is_open(self, stored: Record, *, writes: bool) -> bool:
        """Return whether a request may be checked against the stored settings."""
        if not self.enabled:
            return True
        return bool(
            (self.has_caught_up or not writes)
            and stored.get("Enabled")
            and (not self.denies or stored["DefaultPolicy"] == "deny")
            and (not self.key_list_policy or stored["KeyListPolicy"])
        )
