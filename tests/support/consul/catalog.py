"""A large catalog, and descriptions of its records."""

from __future__ import annotations

from shoal.runtime.servers.consul.state.reader import Found
from shoal.runtime.servers.consul.state.tree import Record
from shoal.runtime.servers.consul.web.reply import Reply


def described_query(id_: str, name: str, template: str = "") -> Record:
    service = {"Service": "web", "Tags": None, "Failover": {"NearestN": 0}, "NodeMeta": None}
    described = {"Type": template, "Regexp": "", "RemoveEmptyTags": False}
    more = {"Token": "", "Session": "", "DNS": {"TTL": ""}, "Template": described}
    return {"ID": id_, "Name": name, "Service": service} | more


def described_session(id_: str, node: str) -> Record:
    checks: Record = {"NodeChecks": [], "ServiceChecks": []}
    return {"ID": id_, "Node": node, "Name": "", "Behavior": "", "TTL": "", "LockDelay": 0} | checks


class Catalog:
    """Takes all that an agent writes, and counts it."""

    def __init__(self) -> None:
        self.written = 0

    async def read(self, *_: object) -> Reply:
        return Reply(Found(None, 0))

    async def write(self, *_: object) -> bool:
        self.written += 1
        return True
