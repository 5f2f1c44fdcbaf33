"""Answers and frames, under the name of earlier releases."""

from shoal.node.answers import *  # noqa: F403
from shoal.node.frames import *  # noqa: F403
