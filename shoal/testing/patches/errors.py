"""Records the errors that Shoal's API raises on a simulated program's own thread.

`Host.run` records the errors that come from Shoal's I/O thread. Other errors, such as `Conflict`
and `LockLost`, are created on the program's thread after the response has arrived.
"""

from __future__ import annotations

from typing import Final

from shoal.errors import ShoalError
from shoal.testing.patches.state import Running
from shoal.testing.patches.stdio import speaker
from shoal.testing.sim.calls import failing_call
from shoal.testing.sim.trace import Event, Kind


def _initialize(error: ShoalError, *args: object) -> None:
    """Replace `ShoalError.__init__`, to add the call that creates `error` to `Trace.errors`."""
    super(ShoalError, error).__init__(*args)
    here, world = speaker(), Running.world
    if here is None or world is None or world.loop.is_ending:
        return
    if (call := failing_call(error)) is not None:
        call.ended, call.position = world.network.now, len(world.trace.events)
        world.trace.errors.append(Event(call.ended, here.process.host, Kind.CALL, call))


CHANGES: Final = ((ShoalError, "__init__", _initialize),)
