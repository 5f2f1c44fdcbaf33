"""The Consul test server starts quickly and shuts down completely."""

from __future__ import annotations

import time
from urllib.error import URLError
from urllib.request import urlopen

import pytest

from shoal.consul.testing import server

pytestmark = pytest.mark.real_time


def test_the_test_server_starts_within_a_third_of_a_second() -> None:
    taken: list[float] = []
    while not taken or min(taken) > 0.3:  # a busy machine delays some, not all
        assert len(taken) < 50, taken
        began = time.monotonic()
        with server() as consul:
            taken.append(time.monotonic() - began)
            with urlopen(f"{consul.url}/v1/status/leader") as answer:
                assert answer.read().strip() != b'""'


def test_nothing_listens_after_shutdown() -> None:
    with server() as consul:
        url = f"{consul.url}/v1/status/leader"
        urlopen(url).close()

    with pytest.raises(URLError, match="refused"):
        urlopen(url)
