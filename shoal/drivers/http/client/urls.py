"""The URLs of a client's servers, and the names by which errors and logs call them."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache

from yarl import URL

from shoal.base.process.redaction import SECRET, refuse_secret


class NamedUrls(Mapping[str, str]):
    """Names each URL of a collection that the user may update. A name has no credentials."""

    def __init__(self, urls: Collection[str]) -> None:
        self._urls = urls

    def __getitem__(self, name: str) -> str:
        if name in self._urls:
            return name
        return {_name(url): url for url in self._urls}[name]

    def __iter__(self) -> Iterator[str]:
        return iter(dict.fromkeys(map(_name, self._urls)))

    def __len__(self) -> int:
        return sum(1 for _ in self)


@lru_cache(256)
def _name(url: str) -> str:
    return SECRET.sub("shoal_...", re.sub(r"(?s)(?<=://)[^/?#]*@|[?#].*", "", str(url)))


@lru_cache(256)
def route(url: str, path: str, scheme: str) -> URL:
    """Return the URL of a server's route. No error quotes `url`, although those of yarl would."""
    refuse_secret(url)
    with suppress(ValueError):
        if (parsed := URL(url)).scheme == scheme and parsed.host:
            return parsed.with_path(f"{parsed.path.rstrip('/')}/{path}")
    how = "`tls`" if scheme == "https" else "`plaintext=True`"
    raise ValueError(f"with {how}, each URL must have the form {scheme}://HOST:PORT")
