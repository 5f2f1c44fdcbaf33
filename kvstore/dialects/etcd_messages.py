"""An alias of `kvstore.dialects.etcd.messages`, kept for compatibility."""

from sys import modules

from kvstore.dialects.etcd.messages import *  # noqa: F403 - for type checkers; others get the module

modules[__name__] = modules["kvstore.dialects.etcd.messages"]
