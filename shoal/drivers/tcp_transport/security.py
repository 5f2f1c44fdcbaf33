"""Checks the arguments `keyring`, `tls` and `plaintext`, and creates each connection's TLS."""

from __future__ import annotations

import ssl

from memberlist import Keyring
from raft.arguments import check_type
from shoal.base.net.certificates import Files, KeyCertificates, Pair, read_tls
from shoal.base.net.tls import TlsStream
from shoal.metrics.certificate_expiry import PEERS, expiry_times


class Security:
    """How a transport authenticates its peers.

    Attributes:
        mode: The name of the argument that was given.
    """

    def __init__(
        self, keyring: Keyring | None, tls: Files | ssl.SSLContext | None, *, plaintext: bool
    ) -> None:
        if type(plaintext) is not bool:  # A setting such as "false" must not turn TLS off.
            raise TypeError(f"plaintext must be True or False, not {type(plaintext).__name__}")
        if (keyring is not None) + (tls is not None) + plaintext != 1:
            raise ValueError(
                "Raft trusts every message, so pass exactly one of `keyring=Keyring([key])`,"
                " `tls=(ca, certificate, private_key)` and, on a private network, `plaintext=True`"
            )
        self.mode = "plaintext"
        self._keyring = keyring
        self._certificates: Pair | None = None
        if keyring is not None:
            check_type(keyring, Keyring, "keyring")
            if not keyring:
                raise ValueError("the keyring is empty: pass `Keyring([key])`")
            self.mode, self._certificates = "keyring", KeyCertificates(lambda: keyring.keys)
            self._certificates.accepting()  # Fail now if there is no temporary directory.
        elif tls is not None:
            self.mode, self._certificates = "tls", read_tls(tls, serves=True)
            if isinstance(tls, ssl.SSLContext) and tls.check_hostname:
                raise ValueError(
                    "tls: host names are not verified, so use a CA that signs only this cluster's"
                    " certificates, and set check_hostname=False"
                )

    @property
    def keys(self) -> frozenset[bytes]:
        """The keys that a new connection trusts."""
        return frozenset(() if self._keyring is None else self._keyring.keys)

    @property
    def advice(self) -> str:
        """What to check after a failed TLS handshake."""
        if self._keyring is None:
            return "each server needs a valid certificate from the same CA, also for clientAuth"
        return "each server's first key must be in the other's keyring"

    def expiries(self) -> dict[str, float]:
        """Return when the operator's certificates expire."""
        given = self._certificates if self.mode == "tls" else None
        return {} if given is None else expiry_times(given.contexts()[0], PEERS)

    def stream(self, *, accepts: bool) -> TlsStream | None:
        if self._certificates is None:
            return None
        return self._certificates.accepting() if accepts else self._certificates.connecting()
