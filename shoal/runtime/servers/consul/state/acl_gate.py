"""Delays requests until the replicated ACL settings are as strict as this server's own settings.

Permissions are checked against ACL settings in the replicated state. The leader writes those
settings after its election. Until that write is applied, the state has no ACL settings, or has the
settings from before the servers restarted with a new configuration. Each server has its own
`AclGate`, which controls which reads and proposals the server accepts. The gate never affects how a
log entry is applied, because all servers must apply an entry identically.

A delayed request fails after a timeout. A request is not delayed if it only reads the Raft status,
or if it carries the servers' internal token.
"""

from __future__ import annotations

from typing import Final

from attrs import define

from shoal.runtime.servers.consul.state.tree import Record

NOT_IN_EFFECT: Final = (
    "this server's ACL settings are not in effect yet: they are stricter than the cluster's, "
    "which change when a server with the new settings becomes the leader"
)


@define
class AclGate:
    """Compares one server's configured ACL settings with the settings in the replicated state.

    Attributes:
        enabled: The setting `acl.enabled`.
        denies: Whether `acl.default_policy` is "deny".
        key_list_policy: The setting `acl.enable_key_list_policy`.
        has_caught_up: Whether the server has applied every entry that was committed before the
            server started. Writes are delayed until then, because an unapplied entry may weaken the
            replicated ACL settings. A new write would be applied after that entry, and would be
            checked against the weakened settings.
    """

    enabled: bool = False
    denies: bool = False
    key_list_policy: bool = False
    has_caught_up: bool = False

    def is_open(self, stored: Record, *, writes: bool) -> bool:
        """Return whether the replicated ACL settings are strict enough to serve a request.

        The replicated settings, `stored`, must be at least as strict as this server's
        configuration. For a write request (`writes` is true), the server must also have caught up
        with the Raft log. The result is always True if ACLs are disabled in this server's
        configuration.
        """
        if not self.enabled:
            return True
        return bool(
            (self.has_caught_up or not writes)
            and stored.get("Enabled")
            and (not self.denies or stored["DefaultPolicy"] == "deny")
            and (not self.key_list_policy or stored["KeyListPolicy"])
        )
