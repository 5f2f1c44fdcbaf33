"""The etcd and Consul servers accept a CA from a plain `openssl req -x509`, on every Python."""

import asyncio
import shutil
import ssl
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from types import SimpleNamespace

import pytest

from shoal.runtime.servers.consul.checks import http
from shoal.runtime.servers.consul.command.client import Client, RequestError, Target
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.logins.fetching import fetch
from shoal.runtime.servers.consul.web import certificates
from shoal.runtime.servers.etcd.web import tls
from tests.support.certificates import handshake

pytestmark = [
    pytest.mark.slow,
    pytest.mark.real_time,
    pytest.mark.skipif(not shutil.which("openssl"), reason="needs the command `openssl`"),
]

NEW = "openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
COMMANDS = f"""
{NEW} -x509 -subj /CN=ca -keyout ca.key -out ca.crt
{NEW} -subj /CN=own -keyout own.key -out request
echo subjectAltName=IP:127.0.0.1 > names
openssl x509 -req -in request -CA ca.crt -CAkey ca.key -set_serial 1 -extfile names -out own.crt
"""


def make_files(folder):
    subprocess.run(["sh", "-ec", COMMANDS], cwd=folder, check=True, capture_output=True)
    ca, certificate, key = (str(folder / name) for name in ("ca.crt", "own.crt", "own.key"))
    return SimpleNamespace(ca=ca, cert_file=certificate, key_file=key)


@pytest.fixture(scope="module")
def own(tmp_path_factory):
    return make_files(tmp_path_factory.mktemp("own"))


@pytest.fixture(scope="module")
def other(tmp_path_factory):
    return make_files(tmp_path_factory.mktemp("other"))


@pytest.fixture(autouse=True)
def _strict_by_default(monkeypatch):
    """Give older Pythons the default of 3.13."""

    def create(*arguments, original=ssl.create_default_context, **options):
        context = original(*arguments, **options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(ssl, "create_default_context", create)


def etcd(files):
    names = {"cert_file": files.cert_file, "key_file": files.key_file, "trusted_ca_file": files.ca}
    limits = {"cipher_suites": (), "tls_min_version": "", "tls_max_version": ""}
    return tls.tls_context(SimpleNamespace(**names, **limits, client_crl_file=""))


def consul(files):
    names = {"ca_file": files.ca, "cert_file": files.cert_file, "key_file": files.key_file}
    paths = {setting: Path(name) for setting, name in names.items()}
    return certificates.https_context(certificates.Settings(**paths, verify_incoming=True))


@pytest.mark.parametrize("listener", [etcd, consul])
def test_a_listener_admits_only_the_clients_of_its_ca(listener, own, other):
    context = listener(own)

    assert handshake(context, vars(own)) == ""
    assert handshake(context, vars(other))


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"{}")


@pytest.fixture(scope="module")
def url(own):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(own.cert_file, own.key_file)
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever, args=[0.01])
        thread.start()
        yield f"https://127.0.0.1:{server.server_port}"
        server.shutdown()
        thread.join()


def test_a_login_trusts_only_its_ca(url, own, other):
    assert asyncio.run(fetch(url, Path(own.ca).read_text())) == {}
    with pytest.raises(ConsulError, match="certificate verify failed"):
        asyncio.run(fetch(url, Path(other.ca).read_text()))


def test_the_command_line_trusts_only_its_ca(url, own, other):
    assert Client(Target(url, ca_file=own.ca)).get("/") == {}
    with pytest.raises(RequestError, match="certificate"):
        Client(Target(url, ca_file=other.ca)).get("/")


def test_an_https_check_trusts_only_the_systems_cas(url, own, other, monkeypatch):
    for files, status in (own, "passing"), (other, "critical"):
        monkeypatch.setenv("SSL_CERT_FILE", files.ca)
        assert asyncio.run(http.run({"HTTP": url})).status == status
