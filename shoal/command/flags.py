"""The flags and environment variables that select a store, and the credentials for it."""

from __future__ import annotations

import argparse
import os
from collections.abc import Container, Sequence
from ipaddress import ip_address
from typing import Any

from shoal.base.net.addresses import format_address
from shoal.base.process.arguments import Parser, member_addresses, seconds, secrets
from shoal.remote.url import Url, parse_url

_STORE_FLAGS = ("--at", "--key", "--user", "--tls-ca-file", "--tls-cert-file", "--tls-key-file")

#: The address of `shoal serve` on this host.
DEFAULT_AT = "127.0.0.1:7946"

_TLS_FILES = {
    "ca": "the CA certificate that verifies the servers",
    "cert": "the client's certificate",
    "key": "the client's private key",
}


def command_first(arguments: Sequence[str], commands: Container[str]) -> list[str]:
    """Return `arguments` with leading flags such as `--at` moved after the subcommand.

    If no known subcommand follows the leading flags, return `arguments` without those flags.
    """
    at = 0
    while at < len(arguments) and arguments[at].partition("=")[0] in _STORE_FLAGS:
        at += 1 if "=" in arguments[at] else 2
    if at >= len(arguments) or arguments[at] not in commands:
        return list(arguments[at:])
    return [arguments[at], *arguments[:at], *arguments[at + 1 :]]


def add_store(parser: Parser) -> None:
    """Add the flags of `shoal kv` and `shoal queue`."""
    _add_place(parser, "https://, http://, shoal://, etcd://, etcds:// or postgresql://")
    about = "for etcd (default: $SHOAL_USER) or PostgreSQL"
    parser.add_argument("--user", metavar="NAME:PASSWORD", help=about)


def add_toolkit(parser: Parser) -> None:
    """Add the flags of `shoal token`."""
    _add_place(parser, "https:// or http://")
    parser.set_defaults(user=None)


def add_cluster(parser: Parser, schemes: str = "shoal://") -> None:
    """Add the flags of `shoal store`."""
    _add_place(parser, schemes)
    about = "how long to wait for each response (default 15)"
    parser.add_argument("--timeout", type=seconds, default=15.0, metavar="SECONDS", help=about)
    parser.set_defaults(user=None)


def _add_place(parser: Parser, schemes: str) -> None:
    add = parser.add_argument
    add(
        "--at",
        type=store_url,
        default=os.environ.get("SHOAL_AT") or DEFAULT_AT,
        metavar="ADDRESS",
        help=f"a URL with {schemes}; HOST:PORT,... stands for shoal:// "
        f"(default: $SHOAL_AT, or {DEFAULT_AT})",
    )
    if "https" in schemes:
        parser.epilog = (
            "With https:// and http://, $SHOAL_TOKEN is your token's secret. If you have set a TLS "
            "file, http:// sends the secret only to localhost or a loopback address."
        )
    about = "for shoal://: the cluster's encryption key (default: $SHOAL_KEY)"
    add("--key", type=secrets, metavar="BASE64", help=about)
    for name, what in _TLS_FILES.items():
        default = f" (default for https://: ${_variable(name)})" if "https" in schemes else ""
        add(f"--tls-{name}-file", metavar="PEM", help=what + default)


def _variable(name: str) -> str:
    return f"SHOAL_TLS_{name.upper()}_FILE"


def store_url(text: str) -> str:
    """Validate and return a store URL; members' addresses are converted to a `shoal://` URL."""
    if "://" not in text:
        return f"shoal://{','.join(map(format_address, member_addresses(text)))}"
    try:
        parse_url(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    return text


def is_http(url: str) -> bool:
    """Return whether a result of `store_url` names the toolkit's servers."""
    return url.strip().lower().startswith(("https:", "http:"))


def read_credentials(options: argparse.Namespace) -> dict[str, Any]:
    """Return the credential arguments for `connect`.

    Each variable applies to one kind of URL: `$SHOAL_TLS_*_FILE` to `https://`, `$SHOAL_TOKEN` to
    that and `http://`, `$SHOAL_KEY` to `shoal://`, and `$SHOAL_USER` to etcd. The token has no
    flag, which other users of the host could read.
    """
    try:
        url, key, login = parse_url(options.at), options.key, options.user
    except ValueError as error:  # a `HOST:PORT` whose host cannot be part of a URL
        raise argparse.ArgumentTypeError(str(error)) from None
    if url.scheme == "shoal" and key is None and (text := os.environ.get("SHOAL_KEY")):
        try:
            key = secrets(text)
        except argparse.ArgumentTypeError as error:
            raise argparse.ArgumentTypeError(f"argument --key: {error}") from None
    if isinstance(url, Url) and "etcd" in url.scheme and login is None and url.user is None:
        login = os.environ.get("SHOAL_USER") or None
    user, colon, password = (login or "").partition(":")
    token = (os.environ.get("SHOAL_TOKEN") or None) if is_http(options.at) else None
    # `shoal token create --first` sends the new secret, to check that it is accepted.
    sends_secret = token is not None or getattr(options, "first", False)
    if sends_secret and isinstance(url, Url) and url.scheme == "http":
        _refuse_plaintext(options, url)
    return {
        "key": key,
        "tls": _read_tls_files(options, url.scheme),
        "user": None if login is None else user,
        "password": password if colon else None,
        "token": token,
    }


def _refuse_plaintext(options: argparse.Namespace, url: Url) -> None:
    """For a user who has TLS files, `http://` is probably a typing error."""
    has_files = any(
        getattr(options, f"tls_{name}_file") or os.environ.get(_variable(name))
        for name in _TLS_FILES
    )
    if has_files and not all(_is_loopback(host) for host, _ in url.addresses):
        raise argparse.ArgumentTypeError(
            f"{url} would receive the token unencrypted, although TLS files are set: write https://"
            " or, for a server without TLS, unset $SHOAL_TLS_*_FILE and omit --tls-*-file"
        )


def _is_loopback(host: str) -> bool:
    """Resolve no name, because a second lookup could give another address."""
    try:
        ip = ip_address(host)
    except ValueError:
        return host.lower().removesuffix(".") == "localhost"
    return (getattr(ip, "ipv4_mapped", None) or ip).is_loopback


def _read_tls_files(options: argparse.Namespace, scheme: str) -> tuple[str, ...] | str | None:
    files = {name: getattr(options, f"tls_{name}_file") for name in _TLS_FILES}
    if scheme == "https":
        files = {name: file or os.environ.get(_variable(name)) for name, file in files.items()}
        if missing := [name for name, file in files.items() if not file]:
            needed = ", ".join(f"--tls-{name}-file or ${_variable(name)}" for name in missing)
            raise argparse.ArgumentTypeError(f"https:// needs {needed}")
    ca, cert, key = files.values()
    if None in (ca, cert, key) and (cert or key or (ca and scheme == "shoal")):
        raise argparse.ArgumentTypeError(
            "--tls-ca-file, --tls-cert-file and --tls-key-file must be given together"
        )
    return (ca, cert, key) if ca and cert and key else ca
