"""Turns a client's command or query into the bytes that the application runs."""

from __future__ import annotations

from typing import Final

from kvstore import Credential
from kvstore.acl.rules import ANONYMOUS, Level
from kvstore.codec.codec import with_credential
from kvstore.errors import DecodeError
from raft.statemachine import for_extension
from shoal.drivers.http.server.access.calls import Admit, ClientCall, Denial, NeedsQuorumCheck
from shoal.drivers.http.server.access.identities import Identities
from shoal.drivers.http.server.served_call import ServedCall
from shoal.errors import Refused

EXTENSION: Final = for_extension(b"")


def check_actor(credential: Credential, named: object) -> None:
    """Raise `Denial` if a client with a token has named another actor."""
    if named not in (None, "", ANONYMOUS, credential.accessor):
        raise Denial(f"the token {credential.accessor!a} may not name another actor")


def for_store(data: bytes, credential: Credential | None) -> bytes:
    """Return a command or a query of the store with the client's credential, or raise `Denial`."""
    if credential is None:
        return data
    try:
        data, named = with_credential(data, credential)
    except DecodeError:
        raise Denial("this is no command of the store") from None
    if named is not None:
        check_actor(credential, named)
    return data


class Payloads:
    """Like `for_store`, but also for the extension of an `Extended`, which verifies nothing.

    Attributes:
        admit: The argument of `serve_clients`.
    """

    def __init__(self, identities: Identities, admit: Admit | None) -> None:
        self._identities, self.admit = identities, admit

    def prepare(self, call: ServedCall, data: bytes, *, is_query: bool) -> bytes:
        """Return the bytes to run, or raise `Denial`, `NeedsQuorumCheck` or an error of `admit`."""
        credential = call.credential
        if not data.startswith(EXTENSION):
            return for_store(data, credential)
        # The gate identifies the caller again after a query, which is all that `admit` relies on.
        if credential is not None and not (call.is_checked or (is_query and self.admit)):
            raise NeedsQuorumCheck
        if self.admit is None:
            self._identities.check(credential, "operator", Level.WRITE)
            return data
        name = None if credential is None else credential.accessor
        try:
            admitted = self.admit(ClientCall(name, credential, data[len(EXTENSION) :], is_query))
        except Refused as error:
            raise Denial(error) from None
        return for_extension(admitted)
