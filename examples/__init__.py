"""Short example programs."""

import shoal  # noqa: F401 - serves `examples.drivers`, `examples.replicated` and `examples.serf`
