"""The certificates of remote clients and their servers: refusals, renewals and the metric."""

import ssl
import time
from contextlib import suppress

import pytest

from raft.sessions import CommandFailed
from shoal.metrics import certificate_expiry
from tests.support.certificates import Authority
from tests.support.http_clients import COUNT, READ, Cluster, failure, on_loop, visits
from tests.support.metrics import read
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


@pytest.mark.parametrize("method", ["submit", "query"])
@pytest.mark.parametrize(
    ("role", "cause"), [("client", "CERTIFICATE_EXPIRED"), ("server", "certificate has expired")]
)
@on_loop
async def test_an_expired_certificate_is_named_and_its_renewal_needs_no_restart(
    role, cause, method, tmp_path, caplog
):
    async with Cluster(tmp_path) as cluster:
        cluster.issue(role, days=-0.5)
        client = await cluster.client(request_timeout=1)
        error = await failure(getattr(client, method)(READ))
        assert cause in str(error)
        assert not error.indeterminate
        if role == "client":
            assert caplog.text.count("127.0.0.1 has failed: certificate has expired") == 1
        cluster.issue(role)
        assert visits(await until(lambda: count(client), timeout=20)) >= 1


async def count(client):
    with suppress(CommandFailed):
        return await client.submit(COUNT)
    return None


@pytest.mark.parametrize("foreign", ["certificate", "authority", "none"])
@on_loop
async def test_each_side_refuses_a_stranger(foreign, tmp_path):
    (folder := tmp_path / "other").mkdir()
    other = Authority(folder)
    async with Cluster(tmp_path) as cluster:
        authority, *own = cluster.security["client"]["tls"]
        tls = {
            "certificate": (authority, *other.issue("client").values()),
            "authority": (other.file, *own),
            "none": ssl.create_default_context(cafile=authority),
        }[foreign]
        client = await cluster.client(tls=tls, request_timeout=0.5)
        assert "certificate" in str(await failure(client.query(READ)))


@on_loop
async def test_a_client_may_have_a_context_of_its_own(tmp_path):
    async with Cluster(tmp_path) as cluster:
        assert visits(await (await cluster.client(tls=cluster.context())).submit(COUNT)) == 1


def days_left(server):
    name = 'shoal_tls_certificate_expiry_timestamp_seconds{certificate="'
    found = {k[len(name) : -2]: v for k, v in read(server.metrics()).items() if k.startswith(name)}
    return {label: round((end - time.time()) / 86400) for label, end in found.items()}


@on_loop
async def test_the_metrics_tell_when_each_certificate_expires(tmp_path, monkeypatch):
    async with Cluster(tmp_path) as cluster:
        server = cluster.servers["a"]
        cluster.issue("server", days=30)
        assert days_left(server) == {"client_port": 30, "client_port_ca": 1}
        for days in 9, 5, 20:
            cluster.issue("client", days=days)
            async with await cluster.client() as client:
                await client.query(READ)
        for _ in range(2):
            await (client := await cluster.client()).query(READ)
        await client.aclose()
        assert days_left(server)["client"] == 5
        monkeypatch.setattr(certificate_expiry, "_MEMORY", 0)
        assert days_left(server)["client"] == 20
        await cluster.blocks["a"].aclose()
        assert days_left(server) == {}


def test_a_port_without_client_certificates_has_only_its_own_expiry(tmp_path):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*Authority(tmp_path).issue("server", days=3).values())
    times = certificate_expiry.expiry_times(context, ("own", "ca"))
    assert times == {"own": pytest.approx(time.time() + 3 * 86400, abs=600)}
