"""Builds the `memberlist` and `serfevents` configurations from the Serf agent's options.

Source: serf's cmd/serf/command/agent/command.go setupAgent.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import memberlist
import serfevents

if TYPE_CHECKING:  # avoids loading the command line parser at run time
    from shoal.runtime.serf.options import Options

#: The `memberlist` configuration of each profile. The `local` profile uses a retransmit multiplier
#: of 4, like `lan` and `wan`. The lower multiplier of Serf's own `local` profile makes a member
#: more likely to miss a message until the next push/pull exchange (15 s).
PROFILES: dict[str, Callable[..., memberlist.Config]] = {
    "lan": memberlist.Config.lan,
    "local": partial(memberlist.Config.local, retransmit_mult=4),
    "wan": memberlist.Config.wan,
}


def membership_config(options: Options) -> memberlist.Config:
    own = ("gossip_interval", "gossip_nodes", "push_pull_interval", "retransmit_mult")
    return PROFILES[options.profile](
        app_versions=(2, 5, options.protocol),
        compression=options.enable_compression,
        **given(options, *own),
    )


def events_config(options: Options) -> serfevents.Config:
    times = ("reconnect_interval", "reconnect_timeout", "tombstone_timeout")
    limits = ("query_size_limit", "query_response_size_limit", "user_event_size_limit")
    return serfevents.Config.agent(
        protocol_version=options.protocol,
        gossip_interval=membership_config(options).gossip_interval,
        broadcast_timeout=options.broadcast_timeout,
        name_conflict_vote=not options.disable_name_resolution,
        snapshot=bool(options.snapshot_path),
        **given(options, *times, *limits),
    )


def given(options: Options, *names: str) -> dict[str, Any]:
    """Return the named options as a dict. Omit None values, and convert booleans to integers."""
    values = {name: getattr(options, name) for name in names}
    return {
        name: int(value) if isinstance(value, bool) else value
        for name, value in values.items()
        if value is not None
    }
