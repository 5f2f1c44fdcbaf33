"""The formats, the contents and the dates of `--client-crl-file`."""

import codecs
import os
import re
from base64 import encodebytes
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from shoal.errors import CannotStart
from shoal.etcd.web import revocation
from shoal.etcd.web.tls import tls_context
from tests.support.certificates import PEM, Authority, handshake

BOM = codecs.BOM_UTF8
#: `Authority` gives each certificate this serial number.
SERIAL = 1


def crl(authority, *serials, days=(-1, 1), encoding=PEM):
    start, end = (datetime.now(UTC) + timedelta(each) for each in days)
    builder = x509.CertificateRevocationListBuilder(authority.name, start, end)
    for serial in serials:
        revoked = x509.RevokedCertificateBuilder(serial, start).build()
        builder = builder.add_revoked_certificate(revoked)
    return builder.sign(authority.key, hashes.SHA256()).public_bytes(encoding)


def certificate(authority):
    return Path(authority.file).read_bytes()


class Port:
    """A client port that trusts the CAs `a` and `b`, but neither their root nor `other`."""

    def __init__(self, folder):
        self.root = root = Authority(folder)
        for name in "a", "b", "other":
            (folder / name).mkdir()
            setattr(self, name, Authority(folder / name, root))
        self.trusted = root.write("trusted", certificate(self.a) + certificate(self.b))
        self.file = folder / "revoked"

    def save(self, data):
        """A new inode makes the change visible, however coarse the file system's clock is."""
        Path(self.root.write("new", data)).replace(self.file)

    def start(self, data):
        self.save(data)
        files = {"trusted_ca_file": self.trusted, "client_crl_file": str(self.file)}
        limits = {"cipher_suites": (), "tls_min_version": "", "tls_max_version": ""}
        self.context = tls_context(SimpleNamespace(**self.a.issue("server"), **files, **limits))

    def refusal(self, authority):
        return handshake(self.context, authority.issue("client"))

    def error(self, data):
        start = f"^can't use --client-crl-file {re.escape(str(self.file))}: "
        with pytest.raises(CannotStart, match=start) as caught:
            self.start(data)
        return str(caught.value)


@pytest.fixture
def port(tmp_path):
    return Port(tmp_path)


@pytest.mark.parametrize(
    "save",
    [
        pytest.param(lambda a, b: a + b, id="PEM"),
        pytest.param(lambda a, b: (a + b).replace(b"\n", b"\r\n"), id="CRLF"),
        pytest.param(lambda a, b: BOM + a + b, id="BOM"),
        pytest.param(lambda a, b: a + b.rstrip(), id="no last line end"),
        pytest.param(lambda a, b: b"Issuer: a\n" + a + b"\nIssuer: b\n" + b, id="text"),
        pytest.param(lambda a, b: a + b + a.replace(b"\n", b"\r\n"), id="repeated"),
        pytest.param(lambda a, b: b"#" + b[:-2].replace(b"\nMI", b"\n#") + b"-\n" + a + b, id="#"),
    ],
)
def test_each_list_in_the_file_applies(port, save, caplog):
    port.start(save(crl(port.a), crl(port.b, SERIAL)))

    assert (port.refusal(port.a), port.refusal(port.b)) == ("", "certificate revoked")
    assert not caplog.records


@pytest.mark.parametrize(
    ("save", "cause"),
    [
        (lambda ca: crl(ca, encoding=serialization.Encoding.DER), "DER format"),
        (lambda ca: crl(ca).decode().encode("utf-16"), "UTF-16"),
        (lambda ca: b"", "no complete revocation list"),
        (lambda ca: crl(ca)[:-40], "no complete revocation list"),
        (certificate, "no complete revocation list"),
        (lambda ca: crl(ca).replace(b"\nMI", b"\nAA", 1), "damaged"),
        (lambda ca: crl(ca) + crl(ca, 2)[:-40], "not valid PEM"),
        (lambda ca: crl(ca) + b"\n" + BOM + crl(ca, 2), "only 1 of the 2"),
        (lambda ca: crl(ca) + b"  " + crl(ca, 2), "only 1 of the 2"),
    ],
)
def test_an_unusable_file_stops_the_start(port, save, cause):
    assert cause in port.error(save(port.a))


def test_an_issuer_in_latin_1_is_accepted(port, caplog):
    der = crl(port.other, days=(-2, -1), encoding=serialization.Encoding.DER)
    der = der.replace(b"\x0c\x05other", b"\x14\x05\xf6ther")  # UTF8String to T61String
    latin = b"-----BEGIN X509 CRL-----\n%s-----END X509 CRL-----\n" % encodebytes(der)
    port.start(crl(port.a) + latin)

    assert port.refusal(port.a) == ""
    assert "list of 'a CA with an unreadable name' expired" in caplog.text


@pytest.mark.skipif(not Path("/dev/fd").is_dir(), reason="needs /dev/fd")
def test_the_file_can_be_a_pipe(port):
    reader, writer = os.pipe()
    os.write(writer, crl(port.a) + crl(port.b, SERIAL))
    os.close(writer)
    port.file, port.save = f"/dev/fd/{reader}", lambda _: None
    try:
        port.start(b"")
        assert (port.refusal(port.a), port.refusal(port.b)) == ("", "certificate revoked")
    finally:
        os.close(reader)


def test_a_certificate_in_the_file_never_becomes_trusted(port, caplog):
    data = crl(port.a) + certificate(port.other) + crl(port.other)
    assert "a certificate that is not in --trusted-ca-file" in port.error(data)

    port.start(certificate(port.a) + crl(port.a))
    port.save(data)

    assert port.refusal(port.other) == "unable to get local issuer certificate"
    assert port.refusal(port.a) == ""
    (warning,) = caplog.messages
    assert f"{port.file}: the file contains a certificate" in warning


def test_only_the_list_of_the_clients_own_ca_counts(port):
    port.trusted = port.root.file
    port.start(crl(port.root, SERIAL) + crl(port.a))
    refusals = []
    for authority in port.a, port.b:
        files = authority.issue("client")
        with Path(files["cert_file"]).open("ab") as chain:
            chain.write(certificate(authority))
        refusals.append(handshake(port.context, files))

    assert refusals == ["", "unable to get certificate CRL"]


@pytest.mark.parametrize(
    ("days", "problem"), [((-2, -1), "expired at"), ((1, 2), "is not valid before")]
)
def test_a_list_outside_its_dates_causes_one_warning(port, caplog, days, problem):
    port.start(crl(port.a, days=days) + crl(port.b))
    (warning,) = caplog.messages

    assert f"--client-crl-file {port.file}: the revocation list of 'CN=a' {problem}" in warning
    assert all(port.refusal(port.a) for _ in range(3))
    assert port.refusal(port.b) == ""
    assert caplog.messages == [warning]


def test_an_old_list_beside_its_successor_causes_no_warning(port, caplog):
    port.start(crl(port.a, days=(-3, -2)) + crl(port.a) + crl(port.a, days=(-5, -4)))

    assert port.refusal(port.a) == ""
    assert not caplog.records


def test_a_list_that_expires_later_is_reported_until_it_is_replaced(port, caplog, monkeypatch):
    def warnings_after(seconds):
        monkeypatch.setattr(revocation, "time", SimpleNamespace(monotonic=lambda: seconds))
        now = datetime.now(UTC) + timedelta(seconds=seconds)
        monkeypatch.setattr(revocation, "datetime", SimpleNamespace(now=lambda _: now))
        port.refusal(port.a)
        return sum("expired at" in message for message in caplog.messages)

    port.start(crl(port.a))
    day = 86_400
    assert [warnings_after(each) for each in (0, day, day + 599, day + 600)] == [0, 1, 1, 2]
    port.save(crl(port.a, days=(-1, 0.5)))
    assert warnings_after(day + 601) == 3
    port.save(crl(port.a, days=(-1, 30)))
    assert warnings_after(2 * day) == 3


def test_dates_do_not_matter_without_a_trusted_ca(port, caplog):
    port.trusted = ""
    port.start(crl(port.a, days=(-2, -1)))

    assert not caplog.records
