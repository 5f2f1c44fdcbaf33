"""A remote client that counts a visit at most once, although servers fail."""

import asyncio
import os
import sys
from pathlib import Path

import kvstore as kv
from raft.sessions import CommandFailed
from shoal.drivers.http import HttpClient

SECRETS = Path(os.getenv("CREDENTIALS_DIRECTORY", ""))
TLS = (SECRETS / "server.crt", SECRETS / "client.crt", SECRETS / "client.key")


async def main(urls: dict[str, str]) -> None:
    async with HttpClient(urls, tls=TLS) as client:
        try:
            data = await client.submit(kv.encode_command(kv.Increment("visits")))
        except CommandFailed as error:
            sys.exit(f"{'unknown outcome' if error.indeterminate else 'not counted'}: {error}")
    match kv.decode_result(data):
        case kv.PutOk(entry=entry):
            print("visit", int(entry.value))
        case refusal:  # such as a full store
            sys.exit(f"refused: {refusal}")


if __name__ == "__main__":
    if len(sys.argv) < 2 or not all("=" in each for each in sys.argv[1:]):
        sys.exit("usage: client.py NAME=URL...")
    asyncio.run(main(dict(each.split("=", 1) for each in sys.argv[1:])))
