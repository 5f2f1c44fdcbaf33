"""The protobuf messages of the server's methods, defined in `shoal.etcd_api`."""

from shoal.etcd_api import pb, translation

__all__ = ["pb", "translation"]
