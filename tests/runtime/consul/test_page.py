"""The web UI in a real browser: its views, its edits and its HTML escaping."""

from __future__ import annotations

import json
import os
import urllib.error
import urllib.request
from collections.abc import Iterator
from typing import Any

import pytest

from shoal.consul.testing import Server, server
from tests.support.browser import CHROMIUM, Browser, browser

pytestmark = [
    pytest.mark.skipif(
        CHROMIUM is None and not os.environ.get("SHOAL_REQUIRE_PEERS"),
        reason="needs the Debian package chromium",
    ),
    pytest.mark.real_time,
    pytest.mark.slow,
]

EVIL = "<img src=x onerror=alert(1)>"


def put(consul: Server, path: str, value: Any) -> Any:
    body = value if isinstance(value, bytes) else json.dumps(value).encode()
    request = urllib.request.Request(consul.url + path, body, method="PUT")
    with urllib.request.urlopen(request) as answer:
        return answer.read()


@pytest.fixture(scope="module")
def consul() -> Iterator[Server]:
    with server(ui=True) as started:
        check = {"TTL": "1h", "Status": "warning", "Notes": EVIL}
        put(started, "/v1/agent/service/register", {"Name": EVIL, "Tags": [EVIL], "Check": check})
        put(started, "/v1/kv/app/name", EVIL.encode())
        yield started


@pytest.fixture(scope="module")
def chromium(consul: Server) -> Iterator[Browser]:
    with browser() as made:
        made.open(f"{consul.url}/ui/")
        yield made


def show(chromium: Browser, place: str, wanted: str) -> str:
    """Go to a view and return its text, once it has something in it."""
    look = f"""new Promise((done, fail) => {{
        location.hash = {json.dumps(place)};
        const seen = () => {{
            const view = document.getElementById("view");
            const text = view.innerText + [...view.querySelectorAll("textarea")].map(a => a.value);
            text.includes({json.dumps(wanted)}) ? done(text) : setTimeout(seen, 20);
        }};
        setTimeout(() => fail(Error(document.body.innerText)), 30000);
        seen();
    }})"""
    text: str = chromium.ask(look)
    return text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("place", "wanted"),
    [
        ("#/services", EVIL),
        (f"#/services/{EVIL}", "warning"),
        ("#/nodes", "test"),
        ("#/nodes/test", EVIL),
        ("#/keys/app/", "name"),
        ("#/keys/app/name", EVIL),
        ("#/servers", "leader"),
        ("#/map", "coordinate"),
    ],
)
def test_every_view_shows_its_data_and_never_parses_text_as_markup(
    chromium: Browser, place: str, wanted: str
) -> None:
    assert wanted in show(chromium, place, wanted)
    assert chromium.ask("document.querySelectorAll('#view img').length") == 0
    assert chromium.errors == []


def test_a_view_updates_when_its_data_changes(chromium: Browser, consul: Server) -> None:
    show(chromium, "#/services", EVIL)

    put(consul, "/v1/agent/service/register", {"Name": "newcomer"})

    assert "newcomer" in show(chromium, "#/services", "newcomer")


def test_a_key_is_saved_unless_it_was_changed_concurrently(
    chromium: Browser, consul: Server
) -> None:
    put(consul, "/v1/kv/counter", b"before")
    show(chromium, "#/keys/counter", "before")
    save = """(() => {
        document.querySelector("#view textarea").value = "mine";
        document.querySelector("#view button.main").click();
    })()"""

    chromium.ask(save)
    show(chromium, "#/keys/counter", "Saved.")
    assert get(consul, "counter") == "mine"

    put(consul, "/v1/kv/counter", b"theirs")
    chromium.ask(save)
    show(chromium, "#/keys/counter", "The key has changed")
    assert get(consul, "counter") == "theirs"


def test_dot_segments_in_a_key_name_are_not_normalised(chromium: Browser, consul: Server) -> None:
    operations = [{"KV": {"Verb": "set", "Key": key, "Value": "b25l"}} for key in ("x/../y", "y")]
    put(consul, "/v1/txn", operations)

    assert "one" in show(chromium, "#/keys/x/..%2Fy", "one")
    assert "x/../y" in chromium.ask("document.querySelector('h1').textContent")
    chromium.ask("confirm = () => true; document.querySelector('button.danger').click()")

    assert "empty" in show(chromium, "#/keys/x/", "empty")
    with pytest.raises(urllib.error.HTTPError, match="404"):
        get(consul, "x%2F..%2Fy")
    assert get(consul, "y") == "one"


def get(consul: Server, key: str) -> str:
    with urllib.request.urlopen(f"{consul.url}/v1/kv/{key}?raw") as answer:
        text: str = answer.read().decode()
    return text


def test_the_page_is_usable_by_keyboard(chromium: Browser) -> None:
    show(chromium, "#/services", EVIL)

    reached = chromium.ask(
        "[...document.querySelectorAll('a, button, input')].every(each => each.tabIndex >= 0)"
    )
    labelled = chromium.ask(
        "[...document.querySelectorAll('input, textarea')].every("
        "each => each.labels.length || each.ariaLabel)"
    )
    assert (reached, labelled) == (True, True)


@pytest.mark.slow
def test_the_page_explains_missing_data_when_there_is_no_token(
    chromium: Browser, consul: Server
) -> None:
    with server(ui=True, acl_enabled=True, acl_default_policy="deny") as guarded:
        chromium.open(f"{guarded.url}/ui/")
        told = chromium.ask("""new Promise((done) => {
            const state = document.getElementById("state");
            const look = () => state.innerText ? done(state.innerText) : setTimeout(look, 20);
            look();
        })""")
        chromium.open(f"{consul.url}/ui/")

    assert "Without a token" in told
