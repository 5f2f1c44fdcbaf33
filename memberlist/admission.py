"""Rules by which this member accepts or rejects a peer's record or a whole push/pull.

The rules check the record's protocol versions, sizes and address, and the number of members. The
rules also call the application's `accept` and `accept_merge` callbacks. The rules change no state,
and do not compare incarnation numbers.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable

from memberlist.callbacks import is_true
from memberlist.config import META_SIZE_MAX, Config
from memberlist.dissemination import Dissemination
from memberlist.members import MemberTable
from memberlist.node import ALIVE, Node, is_valid_name
from memberlist.versions import verify_protocol
from memberlist.wire.messages import PushPull


class Admission:
    """Decides whether to add or update a member that a peer announces."""

    def __init__(
        self,
        config: Config,
        table: MemberTable,
        dissemination: Dissemination,
        accept: Callable[[Node], bool],
        accept_merge: Callable[[list[Node]], bool],
    ) -> None:
        """Initialise the checks. `accept` and `accept_merge` are the application's filters."""
        self._members_max = config.members_max
        self._by_name = not table.own.ip  # A member never changes its kind of transport.
        self._fits_probe = dissemination.fits_probe
        self._short_name_max = dissemination.short_name_max
        self._table = table
        self._accept = accept
        self._accept_merge = accept_merge
        networks = config.allowed_networks
        self._networks = tuple(ipaddress.ip_network(text) for text in networks or ())
        self._checks_host = self._by_name or networks is not None

    def refusal(self, node: Node, known: Node | None, members: int) -> str | None:  # noqa: PLR0911
        """Return a reason such as "table-full" if a member's record is rejected, or else None.

        `node` would replace `known`. `members` includes those that are accepted but not stored yet.
        """
        versions = node.versions
        if len(versions) >= 3 and not 0 < versions[0] <= versions[1]:
            return "bad-versions"
        if len(node.meta) > META_SIZE_MAX:
            return "meta-too-large"
        if known is None or known.address != node.address:
            if not self._by_name and not 0 < node.address[1] < 65536:
                return "bad-address"
            if self._checks_host and (reason := self._refusal_of_host(node)):
                return reason
        if known is None:
            if members >= self._members_max:
                return "table-full"
            if len(node.name) > self._short_name_max and not self._fits_probe(node.name):
                return "name-too-large"
        return None if is_true(self._accept(node), "accept") else "not-accepted"

    def merge_refusal(self, state: PushPull, changed: list[Node]) -> str | None:
        """Return the reason for rejecting a peer's push/pull `state`, or None to accept the state.

        `changed` contains the new or changed member records from `state`.
        """
        alive = {node.versions for node in changed if node.state is ALIVE}
        # Keep the order, because the reason names the first incompatible version.
        everyone: dict[bytes, None] = {node.versions: None for node in changed}
        for versions, is_alive in self._table.versions.items():
            everyone[versions] = None
            if is_alive:
                alive.add(versions)
        if reason := verify_protocol(alive, everyone):
            return reason
        if state.join and not is_true(self._accept_merge(state.nodes), "accept_merge"):
            return "not-accepted"
        return None

    def _refusal_of_host(self, node: Node) -> str | None:
        if self._by_name:
            return "bad-address" if node.ip or not is_valid_name(node.name) else None
        ip = ipaddress.ip_address(node.address[0])
        return None if any(ip in network for network in self._networks) else "address-not-allowed"
