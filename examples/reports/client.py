"""A remote client that counts a visit at most once, although servers fail."""

import asyncio
import os
import ssl
import sys
from pathlib import Path

import aiohttp

import kvstore as kv
from raft.sessions import CommandFailed
from shoal.drivers import RaftClient

FOLDER = Path(os.getenv("CREDENTIALS_DIRECTORY", ""))


def open_session() -> aiohttp.ClientSession:
    tls = ssl.create_default_context(cafile=(FOLDER / "server.crt").resolve(strict=True))
    tls.check_hostname = False  # The client trusts this one certificate, at any address.
    tls.load_cert_chain(FOLDER / "client.crt", FOLDER / "client.key")
    pool = aiohttp.TCPConnector(ssl=tls, limit=0, limit_per_host=16)
    return aiohttp.ClientSession(connector=pool)


async def main(urls: dict[str, str]) -> None:
    async def call(name: str, data: bytes) -> bytes:  # one request, without retries
        async with http.post(f"{urls[name]}/execute", data=data) as response:
            response.raise_for_status()
            return await response.read()

    async with open_session() as http, RaftClient(urls, call) as client:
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
