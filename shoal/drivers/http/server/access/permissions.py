"""What each call and each of Shoal's own routes needs. The gate refuses any other."""

from __future__ import annotations

from collections.abc import Callable

from kvstore import Credential
from kvstore.acl.rules import Level
from kvstore.refusals import Refusal
from kvstore.replica import Replica
from kvstore.replica_access import claim_refusal, may_write, read_refusal
from shoal.drivers.http.server import confirmations, renewals
from shoal.drivers.http.server.access.calls import Denial, NeedsQuorumCheck
from shoal.drivers.http.server.access.commands import Commands
from shoal.drivers.http.server.access.identities import Identities
from shoal.drivers.http.server.access.payloads import Payloads, check_actor, for_store
from shoal.drivers.http.server.served_call import ServedCall
from shoal.drivers.http.wire import changes
from shoal.drivers.http.wire.frames import (
    CHANGES,
    CONFIRM,
    EXECUTE,
    LOCKOUT,
    PEEK,
    QUERY,
    RENEW,
    TOKENS,
)
from shoal.drivers.raft_driver.polls import Poll


class Permissions:
    """Checks a call whose caller is known.

    Attributes:
        checks: For each kind of call, a function that raises `Denial` or `NeedsQuorumCheck`, or
            makes the call ready to run. Its last step may change the call.
    """

    def __init__(
        self, replica: Replica, identities: Identities, payloads: Payloads, commands: Commands
    ) -> None:
        self._replica, self._identities, self._payloads = replica, identities, payloads
        self.checks: dict[str, Callable[[ServedCall], None]] = {
            EXECUTE: commands.screen,
            QUERY: self._query,
            PEEK: self._peek,
            LOCKOUT: lambda _: None,  # A token gets an empty answer.
            CHANGES: _for_tokens(self._poll),
            CONFIRM: _for_tokens(self._confirm),
            RENEW: _for_tokens(self._renew),
            TOKENS: self._tokens,
            "GET /status": lambda call: identities.check(call.credential, "operator", Level.READ),
            "GET /backup": lambda call: identities.check(call.credential, "acl", Level.WRITE),
        }

    def _query(self, call: ServedCall) -> None:
        call.data = self._payloads.prepare(call, call.data, is_query=True)

    def _peek(self, call: ServedCall) -> None:
        call.data = for_store(call.data, call.credential)

    def _tokens(self, call: ServedCall) -> None:
        if not call.is_checked:
            raise NeedsQuorumCheck
        self._identities.check(call.credential, "acl", Level.WRITE)

    def _poll(self, data: bytes, credential: Credential) -> None:
        match changes.read_request(data):
            case Poll() as poll:
                check_actor(credential, poll.actor)
                _deny(read_refusal(self._replica, credential, poll.start, poll.end))
            case changes.JobRequest() as request:
                _deny(claim_refusal(self._replica, credential, request.claim))
            case request:
                for_store(request.query, credential)
                _deny(read_refusal(self._replica, credential, request.poll.start, request.poll.end))

    def _confirm(self, data: bytes, credential: Credential) -> None:
        ((start, end, actor), _), _ = confirmations.read_request(data)
        check_actor(credential, actor)
        _deny(read_refusal(self._replica, credential, start, end))

    def _renew(self, data: bytes, credential: Credential) -> None:
        check_actor(credential, renewals.read_request(data)[0].actor)
        if not may_write(self._replica, credential):
            raise Denial(f"the token {credential.accessor!a} has no permission to write")


def _for_tokens(check: Callable[[bytes, Credential], None]) -> Callable[[ServedCall], None]:
    def run(call: ServedCall) -> None:
        if call.credential is not None:
            try:
                check(call.data, call.credential)
            except (ValueError, TypeError):
                raise Denial(f"the request of the call {call.kind!r} is malformed") from None

    return run


def _deny(refusal: Refusal | None) -> None:
    if refusal is not None:
        raise Denial(refusal)
