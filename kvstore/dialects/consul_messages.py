"""An alias of `kvstore.dialects.consul.messages`, kept for compatibility."""

from sys import modules

from kvstore.dialects.consul.messages import *  # noqa: F403 - for type checkers; others get the module

modules[__name__] = modules["kvstore.dialects.consul.messages"]
