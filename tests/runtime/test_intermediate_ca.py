"""The HTTPS listeners trust an intermediate CA without its root, on every Python."""

import ssl
from pathlib import Path
from types import SimpleNamespace

import pytest

from shoal.base.net.certificates import read_tls
from shoal.base.net.tls import TlsStream
from shoal.runtime.servers.consul.web import certificates
from shoal.runtime.servers.etcd.web import tls
from tests.support.certificates import Authority


def etcd(ca, certificate, key):
    files = {"cert_file": certificate, "key_file": key, "trusted_ca_file": ca}
    limits = {"cipher_suites": (), "tls_min_version": "TLS1.2", "tls_max_version": ""}
    return tls.tls_context(SimpleNamespace(**files, **limits, client_crl_file=""))


def consul(ca, certificate, key):
    files = {"ca_file": Path(ca), "cert_file": Path(certificate), "key_file": Path(key)}
    return certificates.https_context(certificates.Settings(**files, verify_incoming=True))


@pytest.mark.parametrize("listener", [etcd, consul])
def test_a_listener_admits_only_the_clients_of_its_intermediate_ca(tmp_path, listener):
    def connects(issuer):
        client = read_tls((own.file, *issuer.issue("client").values()), serves=True).connecting()
        server = TlsStream(context, accepts=True)
        client.begin()
        for source, to in [(client, server), (server, client)] * 2:
            to.receive(source.take())
        return server.is_ready

    root = Authority(tmp_path)
    for name in "own", "sibling":
        (tmp_path / name).mkdir()
    own, sibling = Authority(tmp_path / "own", root), Authority(tmp_path / "sibling", root)
    context = listener(own.file, *own.issue("server").values())

    assert connects(own)
    with pytest.raises(ssl.SSLCertVerificationError):
        connects(sibling)
