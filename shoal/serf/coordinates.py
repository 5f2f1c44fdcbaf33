"""The network coordinates of this member and its peers, exchanged in the payloads of ping acks.

Source: serf's ping_delegate.go.
"""

from __future__ import annotations

from random import Random

from vivaldi import Client, Config, Coordinate, VivaldiError


class Coordinates:
    """Stores the local coordinate, and the last coordinate accepted from each member.

    A `config` of None disables network coordinates.
    """

    def __init__(self, config: Config | None, rng: Random) -> None:
        self._client = None if config is None else Client(config, rng=rng)
        self._received: dict[str, Coordinate] = {}

    @property
    def own(self) -> Coordinate | None:
        """The local coordinate, if coordinates are enabled."""
        return None if self._client is None else self._client.coordinate

    @property
    def payload(self) -> bytes:
        """The encoded local coordinate, to send in ping acks; b"" if coordinates are disabled."""
        return b"" if self._client is None else self._client.coordinate.encode()

    @property
    def resets(self) -> int:
        """The number of times that the local coordinate became invalid and was reset."""
        return 0 if self._client is None else self._client.stats.resets

    def of(self, name: str) -> Coordinate | None:
        """Return the last coordinate accepted from the member `name`, or None if there is none."""
        return self._received.get(name)

    def learn(self, name: str, rtt: float, payload: bytes) -> bool:
        """Update the local coordinate from a ping ack; return whether the payload was accepted.

        `rtt` is the seconds from the ping to the ack of the member `name`.
        """
        if self._client is None or not payload:
            return False
        try:
            theirs = Coordinate.decode(payload, space=self._client.config.space)
            self._client.update(name, theirs, rtt)
        except VivaldiError:  # wrong version or out of range; the Vivaldi client counts these
            return False
        self._received[name] = theirs
        return True

    def forget(self, name: str) -> None:
        """Remove the coordinate of a member that has been reaped from the member list."""
        self._received.pop(name, None)
        if self._client is not None:
            self._client.forget(name)

    def check_invariants(self) -> None:
        """Assert the invariants; for tests."""
        if self._client is not None:
            self._client.check_invariants()
