"""The former place of `shoal.values`."""

from shoal.text import KEY_SIZES  # noqa: F401
from shoal.values import *  # noqa: F403
