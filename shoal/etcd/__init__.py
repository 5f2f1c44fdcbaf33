"""An etcd made of Shoal's machines: `shoal etcd` in operation, `server` in tests.

    with shoal.etcd.server() as etcd:
        client = etcd3.client(etcd.host, etcd.port)

Its manual is the `README.md` of this folder.
"""

from __future__ import annotations

from shoal.etcd.testing import server
from shoal.frontend.testing import RunningServer

__all__ = ["RunningServer", "server"]
