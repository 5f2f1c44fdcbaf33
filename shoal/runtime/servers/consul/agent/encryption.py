"""TLS between agents, with certificates derived from the gossip key or loaded from files.

Source: Consul tlsutil/config.go, for the meaning of the `verify_...` settings.
"""

from __future__ import annotations

import ssl
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TypeAlias

from shoal.base.net.authority import certify, trust
from shoal.base.net.certificates import mutual_contexts
from shoal.base.net.tls import TlsStream
from shoal.runtime.servers.consul.agent.error_texts import ConfigurationError
from shoal.runtime.servers.consul.agent.settings import Settings

#: A function that returns the current gossip keys, with the primary key first.
Keys: TypeAlias = Callable[[], Sequence[bytes]]


class AgentCertificates:
    """The certificates of one agent.

    An agent can have two TLS certificates: one from `cert_file`, and one that Shoal derives from
    the gossip key. An agent with both presents the file's certificate to peers that send a server
    name (SNI), and the derived certificate to other peers. Agents with and without certificate
    files can therefore interoperate while the files are rolled out. Incoming connections use only
    the file's certificate if `verify_incoming` or `verify_incoming_rpc` is set, or if there is no
    gossip key.

    Args:
        settings: The agent's settings.
        keys: A function that returns the encryption keys of the agent's LAN and WAN gossip pools.
            The function returns no keys if gossip is unencrypted.
        datacenter: The datacenter of the servers to connect to.
    """

    def __init__(self, settings: Settings, keys: Keys, datacenter: str) -> None:
        self._settings = settings
        self._keys = keys
        self._name = f"server.{datacenter}.{settings.domain.strip('.')}"
        self._verifies_incoming = settings.verify_incoming or settings.verify_incoming_rpc
        self._made_for: object = None
        self._from_files: ssl.SSLContext | None = None
        self._accepting = self._connecting = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)

    @property
    def allows_plain(self) -> bool:
        """Whether plaintext connections are accepted from all agents."""
        requires_key = bool(self._keys()) and self._settings.encrypt_verify_incoming
        return not requires_key and not self._verifies_incoming

    def accepting(self) -> TlsStream:
        """Return a new TLS stream for an incoming connection from another agent."""
        self.update()
        return TlsStream(self._accepting, accepts=True)

    def connecting(self) -> TlsStream | None:
        """Return a new TLS stream for a connection to a server; None if TLS is not used."""
        self.update()
        if self._settings.verify_outgoing:
            return TlsStream(self._connecting, accepts=False, name=self._name)
        uses_key = self._keys() and self._settings.encrypt_verify_outgoing
        return TlsStream(self._connecting, accepts=False) if uses_key else None

    def from_files(self) -> ssl.SSLContext | None:
        """Return a context with the current files, and without the derived certificates."""
        self.update()
        return self._from_files

    # --- internals

    def update(self) -> None:
        """Create new TLS contexts if a gossip key or a certificate file has changed.

        The TLS contexts depend on the gossip keys, because the agent can derive certificates from
        those keys.

        Raises:
            OSError, ssl.SSLError: A file cannot be loaded, and no earlier call has succeeded.
        """
        keys = tuple(self._keys())
        try:
            made_for = keys, [file.stat().st_mtime_ns for file in self._files()]
            if made_for != self._made_for:
                incoming, outgoing = self._for_incoming(keys), self._for_outgoing(keys)
                from_files, _ = mutual_contexts()
                self._load(from_files)
                self._accepting, self._connecting = incoming, outgoing
                self._from_files = from_files if self._files() else None
                self._made_for = made_for
        except (OSError, ssl.SSLError):
            if self._made_for is None:
                raise
            # The files are being replaced: the next connection checks again.

    def _files(self) -> list[Path]:
        settings = self._settings
        return [
            *(file for file in (settings.cert_file, settings.key_file) if file is not None),
            *self._authorities(),
        ]

    def _authorities(self) -> list[Path]:
        settings = self._settings
        files = [] if settings.ca_file is None else [settings.ca_file]
        if settings.ca_path is not None:
            files += sorted(file for file in settings.ca_path.iterdir() if file.is_file())
        return files

    def _for_incoming(self, keys: Sequence[bytes]) -> ssl.SSLContext:
        """Return the TLS context for incoming connections."""
        by_file, _ = mutual_contexts()
        self._load(by_file)
        if self._verifies_incoming:
            return by_file
        if not keys:
            by_file.verify_mode = ssl.CERT_NONE
            return by_file
        trust(by_file, keys)
        by_key, _ = mutual_contexts()
        certify(by_key, keys[0])
        trust(by_key, keys)
        if self.allows_plain:
            by_key.verify_mode = by_file.verify_mode = ssl.CERT_NONE

        def choose(session: ssl.SSLObject, name: str | None, _: ssl.SSLContext) -> None:
            if name is not None and self._settings.cert_file is not None:
                session.context = by_file

        by_key.sni_callback = choose
        return by_key

    def _for_outgoing(self, keys: Sequence[bytes]) -> ssl.SSLContext:
        """Return the TLS context for outgoing connections to servers."""
        _, context = mutual_contexts()
        if keys:  # replaced below by a certificate from a file, if that is configured
            certify(context, keys[0])
        if self._settings.verify_outgoing:
            self._load(context)
            context.check_hostname = self._settings.verify_server_hostname
        elif keys:
            trust(context, keys)
        return context

    def _load(self, context: ssl.SSLContext) -> None:
        """Load the certificate files into a TLS context."""
        for file in self._authorities():
            context.load_verify_locations(file)
        if self._settings.cert_file is not None:
            context.load_cert_chain(self._settings.cert_file, self._settings.key_file)


def agent_certificates(
    settings: Settings, keys: Keys, datacenter: str = ""
) -> AgentCertificates | None:
    """Return an agent's certificates, or None if the agent does not use TLS with other agents.

    Args:
        settings: The agent's settings.
        keys: A function that returns the encryption keys of the agent's LAN and WAN gossip pools.
        datacenter: The datacenter of the servers to connect to; the agent's own by default.

    Raises:
        ConfigurationError: A certificate or key file is missing or invalid, or a required setting
            is missing. `verify_outgoing` requires a CA. On a server, `verify_incoming` and
            `verify_incoming_rpc` require both a CA and a certificate.
    """
    has_authority = settings.ca_file is not None or settings.ca_path is not None
    verifies = settings.verify_incoming or settings.verify_incoming_rpc
    if settings.server and verifies and not (has_authority and settings.cert_file):
        reason = "needs 'ca_file' (or 'ca_path'), 'cert_file' and 'key_file'"
        raise ConfigurationError(f"'verify_incoming' {reason}")
    if settings.verify_outgoing and not has_authority:
        raise ConfigurationError("'verify_outgoing' needs a 'ca_file' or a 'ca_path'")
    if not keys() and settings.cert_file is None and not settings.verify_outgoing:
        return None
    made = AgentCertificates(settings, keys, datacenter or settings.datacenter)
    try:
        made.update()
    except OSError as error:  # includes `SSLError`
        raise ConfigurationError(f"Error loading certificates: {error}") from None
    return made
