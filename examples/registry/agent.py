"""An agent keeps the services of its host registered."""

from contextlib import suppress
from itertools import count
from random import Random

from msgspec.structs import replace

from .member import Member
from .messages import SILENCE, Done, Error, Register, decode, encode, validate

REPEAT_RATE = 100  # confirmed registrations that the whole pool repeats each second
RETRY_PAUSE = 3.0  # the longest average pause, in seconds, while a change is unconfirmed


class Agent(Member):
    """A member that tells the servers what should be listed. It stores nothing on disk."""

    def __init__(self, name: str, *, rng: Random, now: float, registry: str | None = None) -> None:
        super().__init__(name, rng=rng, now=now, registry=registry)
        self.registrations: dict[str, Register] = {}  # by service
        self._rng, self._ids = rng, count(rng.getrandbits(48))
        self._unconfirmed: set[str] = set()  # services
        self._version = self._confirmed_version = 0
        self._reported: dict[str, str] = {}  # the last status of each service
        self._changed_at = self._send_at = now
        self._incarnation = self._silent_rounds = 0
        # Neither of these shrinks when an outage makes other members look dead.
        self._known_servers: set[str] = set()
        self._pool_size = 1
        self._turn, self._is_served = rng.randrange(3), False

    def register(self, service: str, address: str | None, now: float) -> None:
        """List this host's instance of a service at `address`, or remove it if that is None."""
        request = Register(self.start_id, service, address)
        validate(request)
        if service not in self.registrations or self.registrations[service].address != address:
            self.registrations[service], self._version = request, next(self._ids)
            self._renew(self._unconfirmed | {service}, now)
        self.handle_timeout(now)

    def leave(self, now: float) -> None:
        """End all registrations. Keep the agent running until `gossip.is_over`."""
        self.registrations.clear()
        self._unconfirmed.clear()
        self.gossip.leave(now)
        self.handle_timeout(now)

    def tick(self, now: float) -> None:
        # Rule 4: the leader may have ended this agent's session, so register again and again.
        if (incarnation := self.gossip.membership.incarnation) != self._incarnation:
            self._incarnation = incarnation  # It rises when the agent refutes its death.
            self._renew(set(self.registrations), now)
        if now < self._send_at or self.gossip.events.is_leaving:
            return
        self._send_round()
        # Rule 5: the pause doubles after a change, up to a limit that grows with the pool.
        self._pool_size = max(self._pool_size, len(self.gossip.members))
        limit = self._pool_size * len(self.registrations) / REPEAT_RATE
        pause = min(now - self._changed_at, limit)
        if self._unconfirmed:
            pause = min(pause, RETRY_PAUSE)
        self._send_at = now + pause * self._rng.uniform(0.5, 1.5)

    def _renew(self, services: set[str], now: float) -> None:
        """Give some registrations the latest version, which a server must confirm."""
        for service in sorted(services):
            request = self.registrations[service]
            self.registrations[service] = replace(
                request, version=self._version, id=next(self._ids)
            )
        self._unconfirmed = services
        self._changed_at = self._send_at = now

    def _send_round(self) -> None:
        if not self._is_served:  # That server, or only the link to it, may be down.
            self._turn += 1
        self._is_served = False
        if len(self.announcements) >= 3:  # Any other server has been replaced.
            self._known_servers.clear()
        self._known_servers.update(self.announcements)
        if known := sorted(self._known_servers):
            server = known[self._turn % len(known)]
            for request in self.registrations.values():
                # A server refuses a lower version than it has written, and writes a higher one.
                version = max(request.version, self._confirmed_version)
                self.send(server, encode(replace(request, version=version, servers=self.servers)))
        if self.announcements and not self.registrations:  # No reply is due.
            self._silent_rounds = 0
        if self._silent_rounds > 3:
            for service in self.registrations or ["agent"]:
                self._report(service, SILENCE)
        self._silent_rounds += 1

    def handle_message(self, data: bytes, source: str, now: float) -> None:  # noqa: ARG002
        with suppress(ValueError):
            reply = decode(data)
            for service, request in self.registrations.items():
                if request.id == reply.id and isinstance(reply, Done | Error):
                    self._silent_rounds, self._is_served = 0, isinstance(reply, Done)
                    if self._is_served:
                        self._unconfirmed.discard(service)
                        self._confirmed_version = max(self._confirmed_version, request.version)
                    status = f"registered at {request.address}" if request.address else "not listed"
                    self._report(service, reply.reason if isinstance(reply, Error) else status)

    def _report(self, service: str, status: str) -> None:
        if self._reported.get(service) != status:
            self._reported[service] = status
            self.outputs.append(f"{service}: {status}")
