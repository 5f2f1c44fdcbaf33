"""The TLS port: key stores, limits, and the x509 identities of clients."""

from __future__ import annotations

import shutil
import ssl
import subprocess
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.serialization import pkcs12

import shoal.zookeeper
from shoal.errors import CannotStart
from shoal.runtime.servers.zookeeper.clients.authentication import principal
from shoal.runtime.servers.zookeeper.settings import make_settings
from tests.interop.conftest import required
from tests.runtime.zookeeper.raw import Client, acl, create
from tests.support.certificates import Authority
from tests.support.etcd.ciphers import AES, AES_IANA, CHACHA
from tests.support.ports import free_port

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


class Files:
    """A certificate authority, and the settings of a TLS port with a certificate from it."""

    def __init__(self, directory):
        self.authority, self.port = Authority(directory), free_port()
        self.keys = {
            "secureClientPort": self.port,
            "ssl.keyStore.location": self.pem("server"),
            "ssl.trustStore.location": self.authority.file,
        }

    def pem(self, name):
        files = self.authority.issue(name).values()
        return self.authority.write(f"{name}.pem", b"".join(Path(f).read_bytes() for f in files))

    def pkcs12(self):
        data = Path(self.pem("server")).read_bytes()
        key = serialization.load_pem_private_key(data, None)
        encryption = serialization.BestAvailableEncryption(b"secret")
        certificate = x509.load_pem_x509_certificate(data)
        packed = pkcs12.serialize_key_and_certificates(b"a", key, certificate, None, encryption)
        return self.authority.write("server.p12", packed)

    def client(self, name=None, cipher=None):
        """Connect with one TLS 1.2 cipher, or else with TLS 1.3."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.load_verify_locations(self.authority.file)
        version = ssl.TLSVersion.TLSv1_2 if cipher else ssl.TLSVersion.TLSv1_3
        context.minimum_version = context.maximum_version = version
        context.set_ciphers(cipher or "DEFAULT")
        if name:
            context.load_cert_chain(self.pem(name))
        return Client(self.port, tls=context)

    def connects(self, name=None, cipher=None):
        try:
            self.client(name, cipher).close()
        except OSError:
            return False
        return True


@pytest.fixture
def files(tmp_path):
    return Files(tmp_path)


def test_a_client_is_known_by_its_subject(files):
    with shoal.zookeeper.server(**files.keys), files.client("app") as client:
        client.do(create("/a", b"mine", acl((31, "x509", "CN=app"))))
        client.do(create("/old", b"mine", acl((31, "x509", "commonName=app"))))
        assert client.authenticate("", "x509") == 0
        with files.client("other") as other:
            assert [each.get("/a") for each in (client, other)] == [b"mine", -102]
            assert [each.get("/old") for each in (client, other)] == [b"mine", -102]
        assert not files.connects()


@pytest.mark.parametrize(
    ("keys", "accepted"),
    [
        ({"ssl.ciphersuites": AES_IANA}, [AES]),
        ({"ssl.protocol": "TLSv1.3"}, [None]),
        ({"ssl.protocol": "TLSv1.3", "ssl.enabledProtocols": "TLSv1.1,TLSv1.2"}, [AES, CHACHA]),
    ],
)
def test_versions_and_cipher_suites_are_limited(files, keys, accepted):
    with shoal.zookeeper.server(**files.keys, **keys, **{"ssl.clientAuth": "want"}):
        assert [each for each in (AES, CHACHA, None) if files.connects(cipher=each)] == accepted


@pytest.mark.parametrize(
    "keys",
    [
        {"ssl.clientAuth": "required"},
        {"ssl.clientAuth": "need", "ssl.trustStore.location": ""},
        {"ssl.protocol": "TLSv1.1"},
        {"ssl.ciphersuites": "TLS_AES_128_GCM_SHA256"},
        {"ssl.ciphersuites": "AES"},
        {"ssl.trustStore.location": "missing.pem"},
        {"ssl.crl": "true"},
    ],
)
def test_an_unusable_tls_setting_prevents_startup(files, keys):
    server = shoal.zookeeper.server(**files.keys | keys)
    with pytest.raises(CannotStart, match=next(iter(keys))), server:
        pass


def test_a_reload_keeps_requiring_a_certificate_even_if_a_file_is_half_written(files):
    with shoal.zookeeper.server(**files.keys, **{"client.certReload": "true"}):
        Path(files.keys["ssl.keyStore.location"]).write_text("")
        assert (files.connects(), files.connects("app")) == (False, True)
        renewed = Path(files.pem("server")).read_text()
        assert (files.connects(), files.connects("app")) == (False, True)
        assert ssl.get_server_certificate(("127.0.0.1", files.port)) in renewed


def test_a_pkcs12_key_store_needs_its_password(files):
    keys = files.keys | {"ssl.keyStore.location": files.pkcs12()}
    with pytest.raises(CannotStart, match=r"keyStore\.password"), shoal.zookeeper.server(**keys):
        pass
    keys["ssl.keyStore.passwordPath"] = files.authority.write("password", b"secret\r\n")
    with shoal.zookeeper.server(**keys):
        assert files.connects("app")


@pytest.mark.interop
@pytest.mark.parametrize("kind", ["JKS", "PKCS12"])
def test_stores_that_keytool_wrote_serve_clients_and_servers(files, tmp_path, kind):
    keytool = [required(shutil.which("keytool"), "keytool", "default-jre-headless"), "-noprompt"]
    keys, trusted, source = tmp_path / "keys", tmp_path / "trusted", files.pkcs12()
    convert = f"-importkeystore -srckeystore {source} -srcstorepass secret -destkeystore {keys}"
    trust = f"-importcert -file {files.authority.file} -keystore {trusted}"
    for arguments in (
        f"{convert} -deststoretype {kind} -deststorepass secret",
        f"{trust} -storetype {kind} -storepass secret",
    ):
        subprocess.run([*keytool, *arguments.split()], check=True, capture_output=True)
    given = files.keys | {"sslQuorum": "true"}
    for prefix in ("ssl", "ssl.quorum"):
        for store, path in (("keyStore", keys), ("trustStore", trusted)):
            given |= {f"{prefix}.{store}.location": path, f"{prefix}.{store}.password": "secret"}
    peer = free_port()
    given |= {"server.1": f"127.0.0.1:0:{peer}", "standaloneEnabled": "false", "dataDir": tmp_path}
    (tmp_path / "myid").write_text("1")
    with shoal.zookeeper.server(**given):
        assert (files.connects(), files.connects("app")) == (False, True)
        assert (
            ssl.get_server_certificate(("127.0.0.1", peer)) in (tmp_path / "server.pem").read_text()
        )
    assert "secret" not in repr(make_settings({key: str(value) for key, value in given.items()}))


@pytest.mark.interop
def test_subjects_are_spelled_as_java_spells_them(tmp_path):
    java = required(shutil.which("javac") and shutil.which("java"), "javac", "default-jdk-headless")
    names = [
        x509.Name.from_rfc4514_string(text)
        for text in (
            "CN=app,OU=Unit,O=Example,L=Town,ST=State,C=DE",
            r"CN=a\,b\+c\=d\;\<\>\"\\,O=\#x#y",
            r"CN=\ a b\ ,DC=example,UID=u,STREET=s",
            "CN=a+OU=b,1.2.840.113549.1.9.1=a@example.org,2.5.4.5=42",
        )
    ]
    (tmp_path / "Names.java").write_text(
        "class Names { public static void main(String[] names) { for (String name : names)"
        " System.out.println(new javax.security.auth.x500.X500Principal("
        "java.util.HexFormat.of().parseHex(name)).getName()); } }"
    )
    command = [java, tmp_path / "Names.java", *(name.public_bytes().hex() for name in names)]
    printed = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    assert [principal(name) for name in names] == printed.splitlines()


def test_a_port_without_a_trust_store_must_be_opened_explicitly(files):
    keys = files.keys | {"ssl.trustStore.location": ""}
    with (
        pytest.raises(CannotStart, match=r"set ssl\.clientAuth=none"),
        shoal.zookeeper.server(**keys),
    ):
        pass
    with shoal.zookeeper.server(**keys, **{"ssl.clientAuth": "none"}):
        assert files.connects()
