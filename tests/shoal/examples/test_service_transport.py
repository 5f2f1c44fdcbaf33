"""The transport of `examples/service` refuses or reports common mistakes."""

import asyncio
import ssl

import pytest

from examples.service.transport import Transport
from tests.support.raft_drivers import virtual
from tests.support.tcp_transports import A, B, connect, until


def test_a_server_context_must_verify_its_clients():
    with pytest.raises(ValueError, match="CERT_REQUIRED"):
        Transport(A, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), None)


@pytest.mark.slow
@virtual
async def test_mistakes_are_reported_and_a_large_command_passes(cluster, caplog):
    async with Transport(A, None, None) as a, Transport(B, None, None) as b:
        for a.addresses in {}, {"b": "127.0.0.1:7002"}:
            a.send("b", b"x")
            a.send("b", b"x")
        assert caplog.text.count("not (host, port)") == 2
        raw = await connect(b"\x16\x03\x01\x02")
        await until(lambda: raw.is_closed, 1)
        assert "is TLS or another protocol" in caplog.text

        a.addresses, b.on_message = {"b": B}, (received := asyncio.Queue()).put_nowait
        a.send("b", bytes(17 << 20))
        assert len(await asyncio.wait_for(received.get(), 5)) == 17 << 20
