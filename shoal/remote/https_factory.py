"""Checks the arguments for an `https://` URL, and creates its backend."""

from __future__ import annotations

from shoal.base.engine import backend
from shoal.remote.base import Options, RemoteStore, needs_extra
from shoal.remote.url import FOR_ETCD, Url


def check_credentials(url: Url, tls: object, *others: object) -> None:
    """Raise `ValueError` unless `tls` suits the scheme, and no key, user or password is given."""
    advice = FOR_ETCD[url.scheme]
    if any(each is not None for each in (*others, url.user)):
        raise ValueError(f"{url.scheme}:// takes no key, user or password; {advice}")
    if url.scheme == "https" and tls is None:
        raise ValueError(f"https:// needs tls=(ca, certificate, private_key); {advice}")
    if url.scheme == "http" and tls is not None:
        raise ValueError(f"TLS needs the scheme https://, but the URL is {url}; {advice}")


def make_store(url: Url, options: Options) -> RemoteStore:
    """Return an unopened backend."""
    check_credentials(url, options.tls, options.key, options.user, options.password)
    with needs_extra(f"{url.scheme}://", "http"):
        return backend.core(HttpsFactory)().create(url, options)


class HttpsFactory:
    """Creates the backend, which needs aiohttp. `shoal.testing` replaces this class."""

    def create(self, url: Url, options: Options) -> RemoteStore:
        from shoal.remote.http_backend import HttpBackend  # noqa: PLC0415

        return HttpBackend(url, options)
