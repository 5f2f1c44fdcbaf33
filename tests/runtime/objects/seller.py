"""A node that sells until its standard input closes, on this release or on the last.

Arguments: name, directory ("" for a client), price, addresses to join. After its address, the
program prints each acknowledged order with its price.
"""

import sys
import threading
from contextlib import suppress
from dataclasses import dataclass, field
from uuid import uuid4

import shoal
import shoal.sync


@dataclass
class Shop:
    sales: dict[str, int] = field(default_factory=dict)

    @shoal.writes
    def sell(self, order: str) -> int:
        self.sales[order] = self.sales.get(order, 0) + 1
        return 1

    @shoal.reads
    def all(self) -> dict[str, int]:
        return self.sales


@dataclass
class EditedShop(Shop):
    @shoal.writes
    def sell(self, order: str) -> int:
        self.sales[order] = self.sales.get(order, 0) + 2
        return 2


def main(name, directory, price, *join):
    stopping = threading.Event()
    threading.Thread(target=lambda: (sys.stdin.read(), stopping.set()), daemon=True).start()
    cls = Shop if price == "1" else EditedShop
    options = {"directory": directory, "expect": 3, "replicated": {"shop": cls}}
    with shoal.sync.Node(
        name, bind="127.0.0.1:0", join=join, **options if directory else {}
    ) as node:
        print("{}:{}".format(*node.address), flush=True)
        shop = node.replicated("shop", cls)

        def sell():
            while not stopping.wait(0.02):
                with suppress(shoal.ShoalError, RuntimeError):  # the node may have stopped
                    order = uuid4().hex
                    print(order, shop.call(cls.sell, order), flush=True)

        # Without a quorum, a call waits until its timeout or the node's stop.
        threading.Thread(target=sell).start()
        stopping.wait()


if __name__ == "__main__":
    main(*sys.argv[1:])
