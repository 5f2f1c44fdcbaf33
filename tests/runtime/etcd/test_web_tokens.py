"""Every option of `--auth-token jwt` either takes effect or prevents startup."""

from pathlib import Path

import grpc
import jwt
import pytest

import shoal.etcd
from kvstore.dialects.etcd.messages import EtcdError
from shoal.errors import CannotStart
from shoal.runtime.servers.etcd.configuration.auth_token import read_auth_token
from shoal.runtime.servers.etcd.configuration.flags import ConfigurationError
from shoal.runtime.servers.etcd.services.tokens import Tokens
from shoal.runtime.servers.etcd.services.web_tokens import SigningKey, WebTokens
from shoal.runtime.servers.etcd.state.users import Users
from tests.runtime.etcd.client import Client
from tests.support.certificates import Authority

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def test_a_server_signs_with_the_configured_key(tmp_path):
    files = Authority(tmp_path).issue("signer")
    flag = f"jwt,sign-method=ES256,priv-key={files['key_file']},pub-key={files['cert_file']}"
    with shoal.etcd.server(auth_token=flag, bcrypt_cost=4) as server:
        client = Client(server)
        client("Auth/UserAdd", name="root", password="password")
        client("Auth/UserGrantRole", user="root", role="root")
        client("Auth/AuthEnable")
        token = client("Auth/Authenticate", name="root", password="password").token
        key = jwt.Key.load(Path(files["key_file"]).read_bytes(), "ES256").prepared.public_key()
        assert jwt.decode(token, jwt.Key.load(key, "ES256"))["username"] == "root"
        root = Client(server, token=token)
        root("Auth/RoleAdd", name="other")
        root("KV/Put", key=b"a")
        root("Auth/UserChangePassword", name="root", password="new")
        with pytest.raises(grpc.RpcError, match="invalid auth token"):
            root("KV/Put", key=b"a")


def test_expiry_and_key_rotation(tmp_path):
    def key(secret):
        (tmp_path / "key").write_text(secret * 32)
        return SigningKey(read_auth_token(f"jwt,sign-method=HS256,priv-key={tmp_path}/key"))

    users, now = Users(), 1000
    users.add_user("ann", b"hash")
    tokens = WebTokens(lambda: users, 60, key("a"), lambda: now)
    simple = Tokens(lambda: users, 60, lambda: now).make("ann")

    token, claims = tokens.make("ann"), {"username": "ann", "revision": 2, "exp": 2000}
    assert tokens.user(token) == tokens.user(key("a").sign(claims)) == "ann"
    with pytest.raises(EtcdError, match="revision of auth store is old"):
        tokens.user(key("a").sign(claims | {"revision": 1}))
    absurd = [
        key("a").sign(claims | {claim: value})
        for claim in ("nbf", "iat")
        for value in (10**400, float("inf"), float("nan"), [1])
    ]
    for invalid in (simple, key("b").sign(claims), key("a").sign({"username": "ann"}), *absurd):
        with pytest.raises(EtcdError, match="invalid auth token"):
            tokens.user(invalid)
    now += 61
    with pytest.raises(EtcdError, match="invalid auth token"):
        tokens.user(token)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("sign-method=ES256,pub-key={cert_file}", "requires priv-key"),
        ("priv-key={key_file}", "sign-method must be"),
        ("sign-method=ES256,priv-key={key_file},ttl=5", "ttl must be"),
        ("sign-method=ES256,priv-key={key_file}.absent", "cannot read priv-key"),
        ("sign-method=RS256,priv-key={key_file}", "priv-key=.* is not a valid RS256 key"),
        ("sign-method=ES256,priv-key={key_file},pub-key={ca}", "does not match priv-key"),
    ],
)
def test_an_invalid_option_is_named(tmp_path, options, message):
    authority = Authority(tmp_path)
    text = options.format(ca=authority.file, **authority.issue("signer"))
    with pytest.raises((ConfigurationError, CannotStart), match=message):
        SigningKey(read_auth_token(f"jwt,{text}"))
