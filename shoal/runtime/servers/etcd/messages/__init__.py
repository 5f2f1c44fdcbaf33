"""The protobuf messages of the server's methods, defined in `shoal.runtime.etcd_api`."""

from shoal.runtime.etcd_api import pb, translation

__all__ = ["pb", "translation"]
