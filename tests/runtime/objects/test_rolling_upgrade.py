"""A rolling upgrade from the last release under load, then a deploy of an edited command."""

import os
import subprocess
import sys
from contextlib import ExitStack

import pytest

import shoal.sync
from tests.manual import ROOT
from tests.runtime.objects import seller
from tests.support.releases import unpack
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

SERVERS = ("n1", "n2", "n3")


def test_no_acknowledged_command_is_lost_or_changed(tmp_path):
    old = unpack(tmp_path / "release")
    processes, outputs, addresses = {}, {}, {}

    def lines(path):
        return path.read_text().split("\n")[:-1]

    def start(name, code, price=1):
        directory = tmp_path / name if name in SERVERS else ""
        path = outputs[name] = tmp_path / f"{len(list(tmp_path.glob('*.out')))}.out"
        join = [address for other, address in addresses.items() if other != name]
        with path.open("w") as output:
            command = [sys.executable, seller.__file__, name, str(directory), str(price), *join]
            environment = os.environ | {"PYTHONPATH": str(code)}
            process = subprocess.Popen(
                command, env=environment, stdin=subprocess.PIPE, stdout=output
            )
        processes[name] = stack.enter_context(process)
        stack.callback(process.kill)
        addresses[name] = wait_until(lambda: lines(path))[0]

    def stop(name):
        processes[name].stdin.close()
        assert processes[name].wait(180) == 0

    def wait_for_sales(name):
        count = len(lines(outputs[name]))
        wait_until(lambda: len(lines(outputs[name])) > count + 10)

    with ExitStack() as stack:
        for name in (*SERVERS, "client"):
            start(name, old)
        node = shoal.sync.Node(
            "test", bind="127.0.0.1:0", join=list(addresses.values()), timeout=180
        )
        shop = stack.enter_context(node).replicated("shop", seller.Shop)
        addresses["test"] = "{}:{}".format(*node.address)
        wait_for_sales("client")
        sales = shop.watch(seller.Shop.all)
        for price in (1, 2):
            for name in SERVERS:
                stop(name)
                if price == 1 or name == "n1":  # Later, the edited command is paused.
                    wait_for_sales("client")  # the server misses some calls
                    assert len(next(sales)) > 10
                start(name, ROOT, price)
                if price == 1:
                    wait_for_sales(name)
            for name in processes:
                wait_for_sales(name)
        stop("client")
        rows = [line.split() for path in tmp_path.glob("*.out") for line in lines(path)[1:]]
        acknowledged = {order: int(price) for order, price in rows}
        assert set(acknowledged.values()) == {1, 2}
        assert acknowledged.items() <= shop.call(seller.Shop.all).items()
        for name in SERVERS:
            stop(name)

    for name in SERVERS:
        options = {"bind": "127.0.0.1:0", "replicated": {"shop": seller.EditedShop}}
        with shoal.sync.Node(name, directory=tmp_path / name, **options) as node:
            stored = node.replicated("shop", seller.Shop).stale.call(seller.Shop.all)
            assert {it for it in acknowledged.items() if it[1] == 1} <= stored.items()
