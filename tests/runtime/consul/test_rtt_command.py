"""`shoal consul rtt -wan` finds servers by name."""

from __future__ import annotations

import pytest

from shoal.runtime.servers.consul.command.rtt import _of_servers


@pytest.mark.parametrize("suffix", ["", ".dc1"])
def test_a_server_name_may_contain_dots(suffix: str) -> None:
    servers = [{"Node": name + suffix, "Coord": name} for name in ("a", "a.b", "a.c", "x.y")]

    known = _of_servers([{"Datacenter": "dc1", "Coordinates": servers}])

    for name in ("a", "a.b", "a.c", "x.y"):
        assert known[f"{name}.dc1"] == name
    assert known["x.dc1"] == "x.y"
