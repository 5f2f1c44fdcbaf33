"""Counts what remote clients send with each token of a `kvstore.Replica`."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from attrs import define

from kvstore.acl.credentials import HASHED, stored_hash
from kvstore.acl.rules import Token
from kvstore.replica import Replica
from kvstore.replica_access import verifies_credentials
from shoal.drivers.http.wire.tokens import SERVERS
from shoal.drivers.raft_driver.store import label
from shoal.metrics.families import Family, counter


@define
class Count:
    """The calls with one token, and their total size."""

    calls: int = 0
    bytes: int = 0


class TokenCounts:
    """Belongs to the event loop. The ports update `counts` themselves, which spares a call.

    Attributes:
        counts: By the two fields of a `Credential`. A snapshot reports no changes, so only the
            digest shows that it has another token of the same name.
        changes: If it is not empty, call `forget_ended` before you count.
    """

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self.counts = defaultdict[tuple[str, bytes], Count](Count)
        self.changes = replica._open_audit()  # noqa: SLF001

    def forget_ended(self) -> None:
        """Let a token that is created again start at zero, even with the same secret."""
        ended = set()
        for _ in range(len(self.changes)):
            _, clock, _, name, old, new = self.changes.popleft()
            if isinstance(old, Token) and not (_is_valid(old, clock) and _is_valid(new, clock)):
                ended.add(name)
        for key in [key for key in self.counts if key[0] in ended] if ended else ():
            del self.counts[key]

    def prune(self) -> None:
        """Keep only the counts of valid tokens."""
        self.forget_ended()
        state = self._replica.store._state  # noqa: SLF001
        tokens = state.acl.tokens
        for name, digest in list(self.counts):
            token = tokens.get(name)
            has_secret = token is not None and stored_hash(token.secret) == HASHED + digest.hex()
            if not (has_secret and _is_valid(token, state.clock)):
                del self.counts[name, digest]

    def families(self) -> Iterator[Family]:
        """Yield two series for each valid token. Zeros let `increase` see a token's first call."""
        self.prune()
        state = self._replica.store._state  # noqa: SLF001
        tokens = state.acl.tables[2].copy() if verifies_credentials(self._replica) else {}
        used = {name: count for (name, _), count in self.counts.items()}
        counts = {
            label(name): used.get(name) or Count()
            for name, token in tokens.items()
            if name != SERVERS and _is_valid(token, state.clock)
        }
        if counts:
            calls = {name: count.calls for name, count in counts.items()}
            sizes = {name: count.bytes for name, count in counts.items()}
            about = "Calls that remote clients have sent with each valid token."
            yield counter("shoal_raft_token_calls_total", about, calls, "token")
            yield counter("shoal_raft_token_bytes_total", "Size of those calls.", sizes, "token")


def _is_valid(token: object, clock: int) -> bool:
    """Return whether a client could use a token."""
    if not (isinstance(token, Token) and token.secret):
        return False
    return token.expires is None or token.expires > clock
