"""The commands in "Coming from etcd" move a real etcd's keys to a ready server."""

import re
import shlex
import subprocess
import sys

import pytest

from shoal.base.net.addresses import format_address
from tests.interop.servers import encoded
from tests.manual import page
from tests.support.environment import ENVIRONMENT

pytestmark = pytest.mark.interop


@pytest.fixture
def move(etcd, shoal_server, tmp_path):
    """Empty etcd, and return a function that runs the page's commands."""
    etcd.call("kv/deleterange", key=encoded(b"\0"), range_end=encoded(b"\0"))
    commands = re.findall(r"`(shoal kv (?:export|import) .*?)`", page("concepts/comparison.md"))
    script = "\n".join([f'shoal() {{ {shlex.quote(sys.executable)} -m shoal "$@"; }}', *commands])
    script = script.replace("HOST:2379", format_address(etcd.address))
    files = zip(("CA", "CERT", "KEY"), shoal_server.tls, strict=True)
    variables = {f"SHOAL_TLS_{name}_FILE": str(file) for name, file in files}
    return lambda: subprocess.run(
        ["bash", "-e", "-c", script],
        cwd=tmp_path,
        env=ENVIRONMENT | variables | {"SHOAL_AT": shoal_server.url},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def put(etcd, key, value, **fields):
    etcd.call("kv/put", key=encoded(key), value=encoded(value), **fields)


def test_keys_keep_their_values_and_a_lease_becomes_a_ttl(etcd, shoal_server, move):
    values = {"/app/colour": b"blue", "binary": bytes(range(256)), "empty": b"", "é": b"1"}
    for key, value in values.items():
        put(etcd, key.encode(), value)
    put(etcd, b"leased", b"address", lease=etcd.call("lease/grant", TTL=600)["ID"])

    done = move()

    assert done.returncode == 0, done.stderr
    imported = {entry.key: (entry.value, entry.ttl) for entry in shoal_server.store.list()}
    assert imported.pop("leased") == (b"address", 600_000)
    assert imported == {key: (value, None) for key, value in values.items()}


@pytest.mark.parametrize(
    ("key", "size"),
    [(b"z\xff", 1), (b"z" * 1025, 1), (b"z", (512 << 10) + 1)],
    ids=["not UTF-8", "large key", "large value"],
)
def test_an_unfit_key_prevents_the_whole_import(key, size, etcd, shoal_server, move):
    put(etcd, b"fit", b"1")
    put(etcd, key, bytes(size))

    done = move()

    assert (done.returncode, "nothing was imported" in done.stderr) == (1, True)
    assert shoal_server.store.keys() == []
