"""A FastAPI cache that shards its keys by the hash ring, and forwards each request to the owner.

    python sharded_cache.py n1 8001 127.0.0.1:7001 &
    python sharded_cache.py n2 8002 127.0.0.1:7002 127.0.0.1:7001 &
    curl --retry 30 --retry-connrefused -X PUT '127.0.0.1:8001/cache?key=colour' --data blue
    curl --retry 30 --retry-connrefused -i '127.0.0.1:8002/cache?key=colour'

Values are not replicated: when a process joins or leaves, the keys that move become cache misses.
"""

import os
from argparse import ArgumentParser, RawTextHelpFormatter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import httpx
import uvicorn
from fastapi import FastAPI, Request, Response

import shoal

KEY = os.environ.get("SHOAL_KEY")  # required beyond loopback


def create_app(member: shoal.Member) -> FastAPI:
    """Return the web application, which starts and stops the member."""
    ring = member.ring(tags={"role": "cache"})
    # A bounded pool can lose its connections permanently when waiting requests time out.
    limits = httpx.Limits(max_connections=None, max_keepalive_connections=None)
    client = httpx.AsyncClient(limits=limits, timeout=5.0, trust_env=False)
    cache: dict[str, bytes] = {}

    @asynccontextmanager
    async def lifespan(_: FastAPI) -> AsyncIterator[None]:
        async with client, member:
            yield

    app = FastAPI(lifespan=lifespan)

    @app.get("/cache")
    @app.put("/cache")
    async def handle(request: Request, key: str, forwarded: bool = False) -> Response:
        owner, body = ring.owner(key), await request.body()
        # Forward only once: two processes may each consider the other to be the owner.
        if owner.name == member.name or forwarded:
            if request.method == "PUT":
                cache[key] = body
            return Response(cache.get(key), 200 if key in cache else 404, {"Owner": member.name})
        url, query = f"{owner.tags['url']}/cache", {"key": key, "forwarded": "true"}
        try:
            response = await client.request(request.method, url, params=query, content=body)
        except httpx.TransportError:  # a dead owner stays on the ring until its failure is detected
            return Response(f"owner {owner.name} is unreachable", 503, {"Retry-After": "1"})
        return Response(response.content, response.status_code, {"Owner": owner.name})

    return app


def main(name: str, http_port: str, address: str, *others: str) -> None:
    """Serve HTTP on the host of the member's address, and announce the URL in a tag."""
    host = address.rpartition(":")[0]
    tags = {"role": "cache", "url": f"http://{host}:{http_port}"}
    member = shoal.Member(name, bind=address, join=others, key=KEY, tags=tags)
    uvicorn.run(create_app(member), host=host, port=int(http_port), access_log=False)


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__, formatter_class=RawTextHelpFormatter)
    parser.add_argument("name")
    parser.add_argument("http_port")
    parser.add_argument("address", help="HOST:PORT")
    parser.add_argument("others", nargs="*", default=[], help="the addresses to join")
    args = parser.parse_args()
    main(args.name, args.http_port, args.address, *args.others)
