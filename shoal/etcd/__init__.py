"""An etcd-compatible server: run `shoal etcd` in production, or call `server()` in tests.

    with shoal.etcd.server() as etcd:
        client = etcd3.client(etcd.host, etcd.port)

`shoal etcd --help` lists the supported settings.
"""

from __future__ import annotations

from shoal.etcd.testing import server
from shoal.runtime.servers.common.testing import RunningServer

__all__ = ["RunningServer", "server"]
