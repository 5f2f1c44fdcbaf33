"""Settings that every server caches in a view, and that any server may change.

python live_settings.py n1 127.0.0.1:7001 &
python live_settings.py n2 127.0.0.1:7002 127.0.0.1:7001 &
python live_settings.py n3 127.0.0.1:7003 127.0.0.1:7001 &
"""

import asyncio
import json
import os
from argparse import ArgumentParser, RawTextHelpFormatter
from contextlib import suppress
from random import random, randrange

import shoal

KEY = os.environ.get("SHOAL_KEY")  # required beyond loopback


async def follow(node: shoal.Node) -> None:
    """Print the settings at the start and after each change. Reading a view needs no request."""
    async with node.view("settings/", decode=bytes.decode) as settings:
        while True:
            revision = settings.revision  # read before the data, so that no change is missed
            current = dict(settings.snapshot())
            print(node.name, "has", json.dumps(current, sort_keys=True), flush=True)
            await settings.changed(after=revision)


async def change(node: shoal.Node) -> None:
    """Set the limits of ten customers, as `shoal kv put settings/customer7 100` would."""
    for _ in range(10):
        limit = b"%d" % randrange(1000)
        await node.put(f"settings/customer{randrange(100)}", limit)
        await asyncio.sleep(3 * random())


async def main(name: str, address: str, *others: str) -> None:
    """Run one of three servers."""
    async with shoal.Node(
        name, directory=name, bind=address, join=others, key=KEY, expect=3
    ) as node:
        await asyncio.gather(follow(node), change(node))


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__, formatter_class=RawTextHelpFormatter)
    parser.add_argument("name", help="the name of this server and its directory")
    parser.add_argument("address", help="HOST:PORT")
    parser.add_argument("others", nargs="*", default=[], help="the addresses to join")
    args = parser.parse_args()
    with suppress(KeyboardInterrupt):
        asyncio.run(main(args.name, args.address, *args.others))
