"""The module that pickles and tracebacks name for `RequestError`."""

from shoal.drivers.raft_common.errors import RequestError

__all__ = ["RequestError"]
