"""The arguments, and who may connect."""

import asyncio
import os
import re
import shutil
import ssl
import tempfile
from pathlib import Path

import pytest

from memberlist import Keyring
from shoal.base.net.certificates import FileCertificates
from shoal.drivers import TcpTransport
from tests.support.raft_drivers import Total, alone, virtual
from tests.support.tcp_transports import (
    KEY,
    OTHER_KEY,
    PLAINTEXT,
    A,
    B,
    attempt,
    connect,
    deliver,
    keyed,
    running,
    until,
    warnings,
)


def context(authority=None, *own, check_hostname=False):
    with pytest.warns(DeprecationWarning, match="PROTOCOL_TLS"):
        made = ssl.SSLContext(ssl.PROTOCOL_TLS)
    made.verify_mode, made.check_hostname = ssl.CERT_REQUIRED, check_hostname
    if authority:
        made.load_verify_locations(authority)
    if own:
        made.load_cert_chain(*own)
    return made


@pytest.mark.parametrize(
    ("options", "error", "text"),
    [
        ({}, ValueError, "exactly one of"),
        (keyed() | PLAINTEXT, ValueError, "exactly one of"),
        (keyed() | {"tls": ("a", "b", "c")}, ValueError, "exactly one of"),
        ({"keyring": Keyring()}, ValueError, "the keyring is empty"),
        ({"keyring": KEY}, TypeError, "keyring must be a Keyring, not bytes"),
        ({"plaintext": "false"}, TypeError, "plaintext must be True or False, not str"),
        ({"tls": False}, TypeError, "three files"),
        ({"tls": ("a", "b", "c")}, ValueError, "can't use a, b, c"),
        (PLAINTEXT | {"listen": ":7000"}, ValueError, r"listen must be \(host, port\)"),
    ],
)
def test_unusable_arguments_are_refused(options, error, text):
    with pytest.raises(error, match=text):
        TcpTransport({"a": A}, **options)


def test_a_context_must_verify_peers_and_must_not_promise_to_check_their_names():
    with pytest.raises(ValueError, match="CERT_REQUIRED"):
        TcpTransport({}, tls=ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
    with pytest.raises(ValueError, match="both accepts and opens"):
        TcpTransport({}, tls=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    with pytest.raises(ValueError, match="host names are not verified"):
        TcpTransport({}, tls=context(check_hostname=True))


@pytest.mark.parametrize(
    "address",
    ["b:7002", ("b", "7002"), ("b", 70000), ("b:7002", 1), ("[::1]", 1), ("tcp://b/", 1), None],
)
def test_an_address_is_a_host_and_a_port(address):
    with pytest.raises(ValueError, match=r"the address of 'b' must be \(host, port\)"):
        TcpTransport({"a": A, "b": address}, plaintext=True)


def test_addresses_maps_strings():
    with pytest.raises(TypeError, match="addresses must be a dict"):
        TcpTransport([A, B], plaintext=True)
    with pytest.raises(TypeError, match="must be a string, not 1"):
        TcpTransport({1: A}, plaintext=True)


@pytest.mark.slow
@virtual
async def test_a_transport_runs_one_server_at_a_time(cluster):
    transport = TcpTransport({"a": A}, **keyed())
    with pytest.raises(TypeError, match="RaftDriver or a GroupsDriver, not Total"):
        await transport.run(Total()).__aenter__()
    with pytest.raises(ValueError, match="lacks this server, 'a': add it, or pass `listen`"):
        await TcpTransport({}, plaintext=True).run(alone()).__aenter__()
    async with running("a"):
        with pytest.raises(OSError, match="in use"):
            await transport.run(alone()).__aenter__()
    for _ in range(2):
        assert repr(transport) == "<TcpTransport with keyring: not running>"
        with pytest.raises(RuntimeError, match="not running"):
            transport.send("a", b"x")
        async with transport.run(alone()):
            assert repr(transport) == (
                "<TcpTransport with keyring: 'a' on 127.0.0.1:7001, connected to []>"
            )
            with pytest.raises(RuntimeError, match="already running"):
                await transport.run(alone()).__aenter__()


@pytest.mark.slow
@virtual
async def test_files_and_a_context_of_one_ca_trust_each_other(cluster, files):
    good = files["good"]
    async with running("a", tls=good) as a, running("b", tls=context(*good)) as b:
        await deliver(a, b)
        await deliver(b, a, to="a")


@pytest.mark.slow
@virtual
async def test_a_client_without_a_certificate_is_refused(cluster, files, caplog):
    good = files["good"]
    async with running("a", tls=context(good[0])) as a, running("b", tls=good) as b:
        await attempt(a)

    assert not b.received
    assert "did not return a certificate" in warnings(caplog, "b")[0]


@pytest.mark.slow
@pytest.mark.parametrize("plain", "ab")
@virtual
async def test_tls_on_one_side_is_reported_on_both(cluster, caplog, plain):
    options = {name: PLAINTEXT if name == plain else keyed() for name in "ab"}
    async with running("a", **options["a"]) as a, running("b", **options["b"]) as b:
        await attempt(a)

    assert not b.received
    for name in "ab":
        (warning,) = warnings(caplog, name)
        assert warning.endswith(
            "it uses TLS, but this server has `plaintext=True`"
            if name == plain
            else "it has `plaintext=True`, but this server uses TLS"
        )


@pytest.mark.slow
@pytest.mark.parametrize("wrong", "ab")
@pytest.mark.parametrize("fault", ["expired", "another CA", "another key"])
@virtual
async def test_a_wrong_certificate_is_reported_on_both_sides(cluster, caplog, files, wrong, fault):
    if fault in files:
        good, bad, advice = {"tls": files["good"]}, {"tls": files[fault]}, "from the same CA"
    else:
        good, bad, advice = keyed(), keyed(OTHER_KEY, KEY), "first key must be in the other's"
    options = {name: bad if name == wrong else good for name in "ab"}
    async with running("a", **options["a"]) as a, running("b", **options["b"]) as b:
        await attempt(a)

    assert not b.received
    for name in "ab":
        (warning,) = warnings(caplog, name)
        assert advice in warning
        assert ("expired" in warning) == (fault == "expired")


@pytest.mark.slow
@virtual
async def test_replaced_files_are_used_also_after_chdir(cluster, files, monkeypatch):
    monkeypatch.chdir(folder := Path(files["good"][0]).parent)
    relative = [Path(each).name for each in files["expired"]]
    async with running("a", tls=relative) as a, running("b", tls=files["good"]) as b:
        os.chdir(folder.parent)
        for new, old in zip(files["good"][1:], files["expired"][1:], strict=True):
            await attempt(a, 1)
            assert not b.received
            shutil.copy(new, old)

        await deliver(a, b)


def test_a_certificate_that_is_replaced_without_its_key_is_reported_once(files, caplog):
    certificates = FileCertificates(files["good"])
    for count, source in enumerate(["expired", "another CA"], 1):
        before = certificates.contexts()
        os.replace(files[source][1], files["good"][1])  # noqa: PTH105
        assert certificates.contexts() is certificates.contexts() is before
        assert caplog.text.count("keeps the previous certificate") == count
        os.replace(files[source][2], files["good"][2])  # noqa: PTH105
        assert certificates.contexts() is not before


@pytest.mark.slow
@virtual
async def test_removing_a_key_closes_the_connections_that_trusted_it(cluster):
    keyring = Keyring([KEY])
    async with running("a", **keyed()) as a, running("b", keyring=keyring) as b:
        await deliver(a, b)
        keyring.add(OTHER_KEY)
        keyring.use(OTHER_KEY)
        await asyncio.sleep(2)
        await deliver(a, b, b"still trusted")
        keyring.remove(KEY)
        await asyncio.sleep(1.1)
        b.received.clear()
        await attempt(a)

        assert not b.received


@pytest.mark.slow
@virtual
async def test_a_failure_to_create_certificates_is_reported(cluster, caplog, monkeypatch):
    def refuse():
        raise OSError("no room")

    keyring = Keyring([KEY])
    async with running("b", keyring=keyring):
        monkeypatch.setattr(tempfile, "TemporaryDirectory", refuse)
        with pytest.raises(OSError, match="no room"):
            TcpTransport({}, **keyed())
        keyring.add(OTHER_KEY)
        for _ in range(2):
            raw = await connect()
            await until(lambda: raw.is_closed, 1)  # noqa: B023

    assert warnings(caplog, "b")[0].endswith("TLS could not start: no room")


@pytest.mark.slow
@virtual
async def test_a_certificate_only_for_servers_gets_the_advice_on_both_sides(cluster, files, caplog):
    async with running("a", tls=files["serverAuth"]) as a, running("b", tls=files["good"]) as b:
        await attempt(a)

    assert not b.received
    for name in "ab":
        assert warnings(caplog, name)[0].endswith("also for clientAuth")


@pytest.mark.slow
@virtual
async def test_the_server_exports_when_the_operators_certificates_expire(cluster, files):
    for options, labels in ({"tls": files["good"]}, ["ca", "own"]), (keyed(), []):
        async with running("a", **options) as transport, transport.server as server:
            assert sorted(re.findall(r'certificate="(\w+)"', server.metrics())) == labels
