import pytest
from cryptography.x509 import ExtendedKeyUsageOID

from tests.support.certificates import Authority


@pytest.fixture
def files(tmp_path):
    """Values for `tls`, by name. OpenSSL uses the real clock, so they are made in real time."""
    authorities = []
    for name in "first", "second":
        (tmp_path / name).mkdir()
        authorities.append(Authority(tmp_path / name))
    first, second = authorities
    both = tmp_path / "both.crt"
    both.write_text("".join((each.directory / "ca.crt").read_text() for each in authorities))
    good, other = (tuple(each.issue("server").values()) for each in authorities)
    server_only = first.issue("web", purposes=[ExtendedKeyUsageOID.SERVER_AUTH])
    return {
        "serverAuth": (first.file, *server_only.values()),
        "good": (first.file, *good),
        "expired": (first.file, *first.issue("old", days=-0.5).values()),
        "another CA": (first.file, *other),
        "rotation": [(both, *good), (both, *other), (second.file, *other)],
    }
