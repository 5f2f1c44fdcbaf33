"""An alias of `kvstore.dialects.zookeeper.values`, kept for compatibility."""

from sys import modules

from kvstore.dialects.zookeeper.values import *  # noqa: F403 - for type checkers; others get the module

modules[__name__] = modules["kvstore.dialects.zookeeper.values"]
