"""The messages of the server's methods. `shoal.etcd_api` defines them, for the client as well."""

from shoal.etcd_api import pb, translation

__all__ = ["pb", "translation"]
