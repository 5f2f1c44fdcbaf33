"""The identities of a client connection."""

import pytest

from shoal.runtime.servers.zookeeper.clients.authentication import Authentication
from shoal.runtime.servers.zookeeper.settings import make_settings
from shoal.runtime.servers.zookeeper.state.access import SUPER, digest_of


@pytest.mark.parametrize(
    "keys",
    [{"skipACL": "yes"}, {"DigestAuthenticationProvider.superDigest": digest_of(b"super:secret")}],
    ids=["skipACL", "superDigest"],
)
def test_the_size_counts_each_identity_once(tmp_path, keys):
    settings = make_settings({"dataDir": str(tmp_path), "clientPort": "0", **keys})
    authentication = Authentication(settings.security, "127.0.0.1", None)

    assert authentication.authenticate("digest", b"super:secret")

    assert SUPER in authentication.identities
    assert authentication.size == sum(len("".join(each)) for each in authentication.identities)
