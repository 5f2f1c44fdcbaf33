"""A box office: no seat is sold twice, and no order is lost or counted twice.

python seats.py n1 127.0.0.1:7001 &
python seats.py n2 127.0.0.1:7002 127.0.0.1:7001 &
python seats.py n3 127.0.0.1:7003 127.0.0.1:7001 &
"""

import asyncio
import os
from argparse import ArgumentParser, RawTextHelpFormatter
from contextlib import suppress
from random import random
from uuid import uuid4

import shoal
from kvstore import Put

KEY = os.environ.get("SHOAL_KEY")  # required beyond loopback

SEATS = 1000


async def sell(node: shoal.Node, order: str) -> int:
    """Sell one seat. A repeated order gets the same seat."""
    while True:
        try:
            # Keep these reads in this order. A timed-out write may commit at any moment, and must
            # then be visible in the order's key or change the revision.
            last = await node.get("sold")
            if (sold := await node.get(f"orders/{order}")) is not None:
                return int(sold.value)  # an earlier attempt succeeded, but its response was lost
            seat = int(last.value) + 1 if last else 1
            if seat > SEATS:
                raise LookupError("all seats are sold")
            number = b"%d" % seat
            await node.transact(
                Put("sold", number, cas=last.mod_revision if last else 0),
                Put(f"orders/{order}", number),
            )
        except (shoal.StoreRefused, shoal.NoAnswer, shoal.OutcomeUnknown):
            continue  # a conflict or an unknown outcome: read again
        return seat


async def main(name: str, address: str, *others: str) -> None:
    """Run one of three servers, and place an order occasionally."""
    async with shoal.Node(
        name, directory=name, bind=address, join=others, key=KEY, expect=3, timeout=2.0
    ) as node:
        while True:
            order = uuid4().hex[:8]
            print("order", order, "has seat", await sell(node, order), flush=True)
            await asyncio.sleep(2 * random())


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__, formatter_class=RawTextHelpFormatter)
    parser.add_argument("name", help="the name of this server and its directory")
    parser.add_argument("address", help="HOST:PORT")
    parser.add_argument("others", nargs="*", default=[], help="the addresses to join")
    args = parser.parse_args()
    with suppress(KeyboardInterrupt):
        asyncio.run(main(args.name, args.address, *args.others))
