"""TLS with etcd's flags, including user authentication by client certificate."""

from __future__ import annotations

import shutil
import socket
import ssl
from collections.abc import Mapping
from contextlib import closing
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

import grpc
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

import shoal.etcd
from shoal.errors import CannotStart
from shoal.etcd.messages import pb
from tests.interop.conftest import required
from tests.shoal.etcd.client import Client
from tests.shoal.etcd.processes import Cluster

pytestmark = pytest.mark.real_time

PEM = serialization.Encoding.PEM


class Authority:
    """Signs certificates, and writes them to files."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "authority")])
        self.file = self.write("ca.crt", self.sign(self.name, self.key, is_authority=True))

    def write(self, name: str, data: bytes) -> str:
        (self.directory / name).write_bytes(data)
        return str(self.directory / name)

    def sign(
        self, name: x509.Name, key: ec.EllipticCurvePrivateKey, *, is_authority: bool = False
    ) -> bytes:
        now = datetime.now(UTC)
        names = x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))])
        builder = x509.CertificateBuilder(
            self.name, name, key.public_key(), 1, now - timedelta(1), now + timedelta(1)
        )
        builder = builder.add_extension(names, critical=False)
        builder = builder.add_extension(
            x509.BasicConstraints(ca=is_authority, path_length=None), critical=True
        )
        # Python 3.13 and later verify certificates strictly by default.
        usage = x509.KeyUsage(True, *[False] * 4, is_authority, is_authority, False, False)
        for extension in (
            x509.SubjectKeyIdentifier.from_public_key(key.public_key()),
            x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key()),
            usage,
        ):
            builder = builder.add_extension(extension, critical=extension is usage)
        return builder.sign(self.key, hashes.SHA256()).public_bytes(PEM)

    def issue(self, common_name: str) -> Mapping[str, str]:
        """Return the files of a new certificate and its key."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, common_name)])
        form = serialization.PrivateFormat.PKCS8
        secret = key.private_bytes(PEM, form, serialization.NoEncryption())
        return {
            "cert_file": self.write(f"{common_name}.crt", self.sign(name, key)),
            "key_file": self.write(f"{common_name}.key", secret),
        }


def channel(
    etcd: shoal.etcd.RunningServer, authority: Authority, name: str | None = None
) -> Client:
    read = {} if name is None else authority.issue(name)
    credentials = grpc.ssl_channel_credentials(
        Path(authority.file).read_bytes(),
        *(Path(read[each]).read_bytes() for each in ("key_file", "cert_file") if read),
    )
    client = Client(etcd)
    client.channel = grpc.secure_channel(str(etcd), credentials)
    return client


@pytest.mark.slow
def test_the_common_name_in_a_certificate_is_the_user(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    urls = "https://127.0.0.1:0"
    with shoal.etcd.server(
        listen_client_urls=urls,
        advertise_client_urls=urls,
        trusted_ca_file=authority.file,
        client_cert_auth=True,
        bcrypt_cost=4,
        **authority.issue("server"),
    ) as etcd:
        root = channel(etcd, authority, "root")
        for name in ("root", "ann"):
            root("Auth/UserAdd", name=name, options=pb.UserAddOptions(no_password=True))
        root("Auth/UserGrantRole", user="root", role="root")
        root("Auth/AuthEnable")

        root("KV/Put", key=b"a")
        with pytest.raises(grpc.RpcError) as denied:
            channel(etcd, authority, "ann")("KV/Put", key=b"a")
        with pytest.raises(grpc.RpcError) as refused:
            channel(etcd, authority)("KV/Put", key=b"a")

    assert denied.value.code() is grpc.StatusCode.PERMISSION_DENIED
    assert refused.value.code() is grpc.StatusCode.UNAVAILABLE


@pytest.mark.parametrize(
    ("offered", "chosen"), [(["h2", "http/1.1"], "http/1.1"), (["h2"], "h2"), ([], None)]
)
def test_a_client_offering_both_http_versions_gets_http_1(
    tmp_path: Path, offered: list[str], chosen: str | None
) -> None:
    """`curl` offers both, and clients of gRPC only the second."""
    authority, urls = Authority(tmp_path), "https://127.0.0.1:0"
    flags = {"listen_client_urls": urls, "advertise_client_urls": urls}
    context = ssl.create_default_context(cafile=authority.file)
    context.set_alpn_protocols(offered)
    with (
        shoal.etcd.server(**authority.issue("server"), **flags) as etcd,
        socket.create_connection((etcd.host, etcd.port), 20) as plain,
        context.wrap_socket(plain, server_hostname=etcd.host) as connection,
    ):
        assert connection.selected_alpn_protocol() == chosen


def test_an_invalid_certificate_file_is_named_in_the_error(tmp_path: Path) -> None:
    wrong = Authority(tmp_path).write("wrong.crt", b"none")
    urls = "https://127.0.0.1:0"
    flags = {"listen_client_urls": urls, "advertise_client_urls": urls}

    server = shoal.etcd.server(cert_file=wrong, key_file=wrong, **flags)
    with pytest.raises(CannotStart, match=r"use --cert-file .*wrong.crt"), server:
        pass


@pytest.mark.parametrize("name", ["missing.key", "invalid.key", "other.key"])
def test_an_invalid_key_file_is_named_in_the_error(tmp_path: Path, name: str) -> None:
    authority, urls = Authority(tmp_path), "https://127.0.0.1:0"
    authority.write("invalid.key", b"none")
    authority.issue("other")
    files = {**authority.issue("server"), "key_file": tmp_path / name}

    server = shoal.etcd.server(listen_client_urls=urls, advertise_client_urls=urls, **files)
    with pytest.raises(CannotStart, match=rf"use --key-file \S*{name}"), server:
        pass


@pytest.mark.interop
def test_servers_authenticate_each_other(tmp_path: Path) -> None:
    required(shutil.which("etcdctl"), "etcdctl", "etcd-client")
    authority = Authority(tmp_path)
    files = authority.issue("peer")
    flags = [f"--peer-{name.replace('_', '-')}={file}" for name, file in files.items()]
    flags += [f"--peer-trusted-ca-file={authority.file}", "--peer-client-cert-auth"]
    with closing(Cluster(tmp_path, flags=flags)) as cluster:
        cluster.ctl("put", "a", "1")

        assert cluster.ctl("get", "a", at=(cluster.leader() + 1) % 3).split() == ["a", "1"]
