"""The connection pool of `sharded_cache.py`, in virtual time."""

import asyncio
from contextlib import closing
from unittest.mock import MagicMock

import httpx
import pytest

from examples.runtime.sharded_cache import create_app
from tests.support.raft_drivers import virtual

pytestmark = pytest.mark.slow


@virtual
async def test_no_request_to_a_silent_owner_waits_for_the_pool(cluster):
    member, writers = MagicMock(), []
    member.ring().owner().tags = {"url": "http://127.0.0.1:8000"}
    app = create_app(member)
    http = httpx.AsyncClient(transport=httpx.ASGITransport(app), trust_env=False)
    with closing(await asyncio.start_server(lambda _, writer: writers.append(writer), port=8000)):
        async with app.router.lifespan_context(app), http:
            requests = asyncio.gather(*(http.get("http://app/cache?key=k") for _ in range(110)))
            await asyncio.sleep(4)
            connected, statuses = len(writers), {each.status_code for each in await requests}
    for writer in writers:
        writer.close()

    assert (connected, statuses) == (110, {503})
