"""A client of earlier releases, and their modules that are in `shoal.node` now."""

import sys

from shoal.drivers import many_groups
from shoal.node import narration, replica, replicated_store

sys.modules.update(
    {
        f"{__name__}.machine": replicated_store,
        f"{__name__}.many_groups": many_groups,
        f"{__name__}.narration": narration,
        f"{__name__}.replica": replica,
    }
)
