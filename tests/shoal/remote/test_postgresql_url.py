"""What `shoal.connect("postgresql://...")` checks before it connects."""

import sys
from contextlib import suppress

import pytest

import shoal
from shoal.command.main import main
from shoal.remote.url import parse_url


@pytest.mark.parametrize(
    ("url", "shown", "conninfo"),
    [
        ("postgresql://", "postgresql://", "postgresql://"),
        ("POSTGRES://u:p@[::1]:1,b/d", "postgresql://[::1]:1,b/d", "postgresql://u:p@[::1]:1,b/d"),
        ("postgresql://u:a?b#@h?schema=shoal", "postgresql://h", "postgresql://u:a?b#@h"),
        (
            "postgresql:///d?host=/run&schema=A%2Db&password=a@b",
            "postgresql:///d?schema=A-b",
            "postgresql:///d?host=/run&password=a@b",
        ),
    ],
)
def test_the_schema_is_taken_from_the_url_and_credentials_are_hidden(url, shown, conninfo):
    parsed = parse_url(url)

    assert (str(parsed), repr(parsed), parsed.conninfo) == (shown, shown, conninfo)


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://u:a@secret@db/app",
        "postgresql://u:secret/a@db/app",
        "postgresql://u:1/secret@db/app",
        "postgresql://u:secret/a?b@db/app",
        "postgresql://db?password=a@secret",
        "postgresql://u:secret\0@db",
        "postgresql+psycopg://u:secret@db/app",
        "host=db password=secret",
        "shoal://host=db password=secret",
        "etcd://db&password=secret",
        "postgresql://db/app&password=secret",
        "postgresql://db:5432?user=me@example&password=secret",
        "postgresql://db/app?sslmode=require%20password%3Dsecret",
        "postgresql://db/app?PASSWORD=secret%zz",
        'postgresql://u:secret@db?schema=a";',
        "postgresql://u:secret@db?schema=",
    ],
)
def test_an_invalid_url_is_refused_without_its_password(url):
    with pytest.raises(ValueError, match=r"URL|schema") as raised:
        shoal.connect(url)

    assert "secret" not in str(raised.value)


@pytest.mark.parametrize("options", [{"key": bytes(32)}, {"tls": "ca.pem"}, {"password": "b"}])
@pytest.mark.slow
def test_arguments_that_do_not_apply_are_refused(options):
    with pytest.raises(ValueError, match=r"do not apply|not both"):
        shoal.connect("postgresql://u:a@db", **options)


def test_a_missing_driver_names_the_extra(monkeypatch):
    monkeypatch.setitem(sys.modules, "psycopg", None)
    for name in ("backend", "connection"):
        monkeypatch.delitem(sys.modules, f"shoal.runtime.remote.postgresql.{name}", raising=False)

    with pytest.raises(ImportError, match=r"pip install '\.\[postgresql\]'"):
        shoal.connect("postgresql://db")


@pytest.mark.parametrize("password", ["secret\0", "secret\udcff"])
@pytest.mark.slow
def test_a_password_that_libpq_cannot_take_is_refused(password):
    with pytest.raises(ValueError, match="UTF-8 without NUL"):
        shoal.connect("postgresql://u@db", password=password)


@pytest.mark.parametrize(
    "words",
    [
        ["kv", "get", "a", "--url", "postgresql://u:a@secret@db/app"],
        ["kv", "get", "a", "--at", "host=db password=secret"],
        ["kv", "etcd://root:secret@db", "get", "a"],
        ["postgresql", "mark-restored", "postgresql://db?password=a@secret"],
    ],
)
@pytest.mark.slow
def test_a_usage_error_has_no_password(words, capsys):
    with suppress(SystemExit):
        main(words)

    error = capsys.readouterr().err
    assert "--help" in error
    assert "secret" not in error
