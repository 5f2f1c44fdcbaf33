"""The configurations that follow from a member's arguments."""

from __future__ import annotations

from typing import Literal, TypeAlias

import memberlist
import serfevents
from shoal.serf.settings import PROFILES

Profile: TypeAlias = Literal["lan", "local", "wan"]

#: Versions of Serf's protocol: the lowest and the highest that we support, and the one in use.
SERF_VERSIONS = (2, 5, 5)

#: Rounds of gossip for a leave to spread. Source: Serf waits 1 s, with rounds of 0.2 s.
LEAVE_ROUNDS = 5


def gossip_config(profile: Profile | memberlist.Config) -> memberlist.Config:
    """Return the configuration of `memberlist`."""
    if isinstance(profile, memberlist.Config):
        return profile.changed(app_versions=SERF_VERSIONS)
    if profile not in PROFILES:
        raise ValueError(f"profile must be one of {', '.join(PROFILES)}, not {profile!r}")
    return PROFILES[profile](app_versions=SERF_VERSIONS)


def limits_config(
    gossip: memberlist.Config, limits: serfevents.Config | None, *, remembers: bool
) -> serfevents.Config:
    """Return the configuration of `serfevents`, at the pace of the gossip underneath."""
    if limits is None:
        limits = serfevents.Config(leave_propagate_delay=LEAVE_ROUNDS * gossip.gossip_interval)
    return limits.changed(gossip_interval=gossip.gossip_interval or 0.2, snapshot=remembers)
