"""TLS with etcd's flags, including user authentication by client certificate."""

from __future__ import annotations

import shutil
import socket
import ssl
from contextlib import closing
from pathlib import Path

import grpc
import pytest

import shoal.etcd
from shoal.errors import CannotStart
from shoal.runtime.servers.etcd.messages import pb
from tests.interop.conftest import required
from tests.runtime.etcd.client import Client
from tests.runtime.etcd.processes import Cluster
from tests.support.certificates import Authority

pytestmark = pytest.mark.real_time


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
