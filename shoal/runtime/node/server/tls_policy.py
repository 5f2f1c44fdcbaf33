"""Decides whether a connection to the store uses TLS.

The decision depends only on this node's settings, never on what a peer advertises.
"""

from __future__ import annotations

from collections.abc import Callable

from shoal.base.net.certificates import Certificates
from shoal.base.net.tls import HELLO, TlsStream
from shoal.runtime.node.wire.framing import WireError


class TlsPolicy:
    """The encryption policy for the connections of one node.

    Args:
        certificates: None if the node has neither a key nor certificates; anyone may then connect.
        keys: Returns the current gossip encryption keys.
    """

    def __init__(
        self, certificates: Certificates | None, keys: Callable[[], tuple[bytes, ...]]
    ) -> None:
        self._certificates = certificates
        self._current_keys = keys
        self._keys: tuple[bytes, ...] = ()
        self._epoch = 0

    @property
    def epoch(self) -> int:
        """A counter that increases whenever an encryption key is removed from the keyring.

        A TLS connection that was accepted before the counter increased must be closed, because the
        peer may have authenticated with the removed key.
        """
        keys = self._current_keys()
        if keys != self._keys:
            self._epoch += not set(self._keys) <= set(keys)
            self._keys = keys
        return self._epoch

    def connecting(self) -> TlsStream | None:
        """Return the TLS stream for a connection to a server; None for plaintext."""
        return None if self._certificates is None else self._certificates.connecting()

    def accepting(self, data: bytes) -> TlsStream | None:
        """Return the TLS stream for a connection that starts with `data`; None for plaintext.

        Raises:
            WireError: The connection is plaintext although TLS is required, or the connection uses
                TLS although this node has no certificates.
        """
        if self._certificates is None:
            if data[0] == HELLO:
                raise WireError("the connection is encrypted, but this node has no key")
            return None
        if data[0] == HELLO:
            return self._certificates.accepting()
        if not self._certificates.allows_plain:
            raise WireError(
                "the connection is not encrypted, but this node requires TLS: check that the peer "
                "has the same key or TLS settings"
            )
        return None
