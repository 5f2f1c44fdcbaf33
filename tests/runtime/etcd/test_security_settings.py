"""Security settings hold from the first connection after a start, and across a reload."""

from __future__ import annotations

import json
import socket
import ssl
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.error import HTTPError

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes

import shoal.etcd
from shoal.errors import CannotStart
from tests.runtime.etcd.client import Client
from tests.support.certificates import PEM, Authority
from tests.support.etcd.ciphers import AES, AES_IANA, CHACHA

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

URLS = dict.fromkeys(("listen_client_urls", "advertise_client_urls"), "https://127.0.0.1:0")


def responds(server, cipher=None, files=None):
    """Return whether a client gets a response: with one TLS 1.2 cipher, or else with TLS 1.3."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    version = ssl.TLSVersion.TLSv1_2 if cipher else ssl.TLSVersion.TLSv1_3
    context.minimum_version = context.maximum_version = version
    context.set_ciphers(cipher or "DEFAULT")
    if files:
        context.load_cert_chain(files["cert_file"], files["key_file"])
    try:
        with (
            socket.create_connection((server.host, server.port), 20) as plain,
            context.wrap_socket(plain) as connection,
        ):
            connection.sendall(b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n")
            return connection.recv(4) == b"HTTP"
    except OSError:
        return False


@pytest.mark.parametrize(
    ("flags", "accepted"),
    [
        ({"cipher_suites": AES_IANA}, [AES, None]),
        ({"tls_min_version": "TLS1.3"}, [None]),
        ({"tls_max_version": "TLS1.2"}, [AES, CHACHA]),
    ],
)
def test_versions_and_cipher_suites_are_limited(tmp_path, flags, accepted):
    with shoal.etcd.server(**Authority(tmp_path).issue("server"), **URLS, **flags) as server:
        assert [each for each in (AES, CHACHA, None) if responds(server, each)] == accepted


@pytest.mark.parametrize(
    "flags",
    [
        {"cipher_suites": "AES"},
        {"cipher_suites": "TLS_ECDHE_WITH_NOTHING"},
        {"cipher_suites": AES_IANA, "tls_min_version": "TLS1.3"},
        {"tls_min_version": "TLS1.1"},
        {"tls_min_version": "TLS1.3", "tls_max_version": "TLS1.2"},
    ],
)
def test_an_invalid_limit_stops_the_start(tmp_path, flags):
    server = shoal.etcd.server(**Authority(tmp_path).issue("server"), **URLS, **flags)
    with pytest.raises(CannotStart, match=next(iter(flags)).replace("_", "-")), server:
        pass


def revoke(authority, *serials):
    now = datetime.now(UTC)
    builder = x509.CertificateRevocationListBuilder(
        authority.name, now - timedelta(1), now + timedelta(1)
    )
    for serial in serials:
        builder = builder.add_revoked_certificate(
            x509.RevokedCertificateBuilder(serial, now - timedelta(1)).build()
        )
    return authority.write("crl", builder.sign(authority.key, hashes.SHA256()).public_bytes(PEM))


def test_a_reload_keeps_every_check_even_if_a_file_is_half_written(tmp_path):
    authority = Authority(tmp_path)
    own, client = authority.issue("server"), authority.issue("client")
    checks = {"trusted_ca_file": authority.file, "client_crl_file": revoke(authority)}
    with shoal.etcd.server(**own, **URLS, **checks, cipher_suites=AES_IANA) as server:
        for change in (
            lambda: Path(own["key_file"]).write_text(""),
            lambda: authority.issue("server"),
        ):
            change()
            assert not responds(server, AES)
            assert not responds(server, CHACHA, client)
            assert responds(server, AES, client)
        shown = ssl.get_server_certificate((server.host, server.port))
        assert shown == Path(own["cert_file"]).read_text()
        revoke(authority, 1)
        assert not responds(server, AES, client)


def test_the_first_request_after_a_restart_needs_a_user():
    def first_status(url):
        request = json.dumps({"key": "YQ=="}).encode()
        while True:
            try:
                with urllib.request.urlopen(f"{url}/v3/kv/range", request, 30) as response:
                    return response.status
            except HTTPError as error:
                error.close()
                return error.code
            except OSError:
                continue

    with shoal.etcd.server(bcrypt_cost=4) as server, ThreadPoolExecutor() as pool:
        client = Client(server)
        client("KV/Put", key=b"a")
        client("Auth/UserAdd", name="root", password="password")
        client("Auth/UserGrantRole", user="root", role="root")
        client("Auth/AuthEnable")
        server.stop()
        status = pool.submit(first_status, server.url)
        server.start()
        assert status.result() == 400
