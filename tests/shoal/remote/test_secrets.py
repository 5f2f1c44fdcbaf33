"""A token's secret appears in no exception, no log line and no output of a command."""

import logging
import socketserver
import threading
from contextlib import suppress

import aiohttp
import pytest

import shoal.sync
from raft.sessions import CommandFailed
from shoal.command.main import main
from shoal.drivers.http import HttpClient
from shoal.drivers.http.client.pool import NoUpgrade, describe_failure
from shoal.drivers.http.client.urls import NamedUrls
from tests.support.http_clients import COUNT, READ, Cluster, on_loop

pytestmark = pytest.mark.real_time

SECRET = "shoal_Zq8-w3Lk_vN5tR7yUa1sDf2gHj4kXc6bMe9pOi0QxYz"
OTHER = "a-secret-of-the-user"


def texts(error):
    """Yield all that an error reporter can read, including the exceptions that `from` hides."""
    if isinstance(error, BaseException):
        yield from (str(error), repr(error), repr(error.args), repr(vars(error)))
        for each in error.__cause__, error.__context__, *error.args, *vars(error).values():
            yield from texts(each)


def shows(secret, *found):
    """A host name is written in lower case, and a long text is cut."""
    return secret[:11].lower() in "".join(found).lower()


URLS = [
    "http://db.invalid:1/{}",
    "http://db.invalid:1/?token={}",
    "http://db.invalid:1#{}",
    "http://{}@db.invalid:1",
    "http://user:{}@db.invalid:1",
    "http://user:{}/@db.invalid:1/x",
    "http://db.invalid:{}",
    "http://db.invalid:1:{}",
    "http://db.invalid:1 {}",
    "http://db.invalid:1,db.invalid:2/{}",
    "http://db.invalid/a@{}/b",
    "htp://db.invalid/{}",
    "db.invalid:1/v1?{}",
]
ONLY_RECOGNISED = [
    "{}",
    "{}://db.invalid",
    "http://{}:1",
    "http://db.invalid,{}",
    "etcd://db.invalid/{}",
    "postgresql://db.invalid/{}",
]
INVALID = [
    *((url, OTHER) for url in URLS),
    *((url, SECRET) for url in URLS + ONLY_RECOGNISED),
]


@pytest.mark.parametrize(("url", "secret"), INVALID)
def test_an_invalid_url_is_quoted_without_the_secret(url, secret, capsys):
    for connect in shoal.connect, shoal.sync.connect:
        with pytest.raises(ValueError, match=r"URL|scheme|no key, user") as caught:
            connect(url.format(secret))
        assert not shows(secret, *texts(caught.value))
    for words in ["kv", "get", "k"], ["store", "status"]:
        assert main([*words, "--at", url.format(secret)]) == 2
    assert not shows(secret, *capsys.readouterr())


@pytest.mark.parametrize(("url", "secret"), INVALID)
def test_an_http_client_refuses_a_url_with_its_secret(url, secret):
    with pytest.raises(ValueError, match="URL") as caught:
        HttpClient([url.format(secret)], plaintext=True, token=secret)

    assert not shows(secret, *texts(caught.value))


@pytest.mark.parametrize(
    "token", [f"{SECRET}\nx", f"{SECRET}é", SECRET * 9, SECRET.encode(), [SECRET]]
)
def test_a_malformed_token_is_not_quoted(token):
    with pytest.raises((TypeError, ValueError), match="token must be") as caught:
        shoal.connect("http://db.invalid", token=token)

    assert not shows(SECRET, *texts(caught.value))


def test_a_secret_in_place_of_a_file_is_not_quoted(capsys):
    assert main(["kv", "import", SECRET, "--at", "http://db.invalid"]) == 1
    assert "can't use 'shoal_...'" in capsys.readouterr().err


def page(status, body, headers=""):
    head = f"HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nConnection: close\r\n{headers}"
    return f"{head}Content-Length: {len(body)}\r\n\r\n{body}"


REPLIES = {
    "no HTTP": "SSH-2.0-OpenSSH\r\n",
    "an echo": f"{OTHER}\r\n\r\n",
    "nothing": "",
    "half a head": f"HTTP/1.1 200 OK\r\nAuthorization: Bearer {OTHER}\r\nDate: ",
    "a bad chunk": f"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{OTHER}\r\n",
    "half a body": page("200 OK", "whole")[:-1],
    "a refusal": page("403 Forbidden", f"unknown token {OTHER}"),
    "a long refusal": page("400 Bad Request", "." * 285 + OTHER),
    "a reason": page(f"500 {OTHER}", ""),
    "a redirect": page("307 Moved", "", f"Location: /login?token={OTHER}\r\n"),
    "a bad handshake": "HTTP/1.1 101 Switching\r\nUpgrade: h2c\r\nConnection: upgrade\r\n\r\n",
}


@pytest.fixture
def replying():
    """Return a function that returns the URL of a server with one fixed reply."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with suppress(OSError):
                self.request.recv(65536)
                self.request.sendall(self.server.reply)

    def replying(reply):
        server.reply = reply.encode()
        return f"http://127.0.0.1:{server.server_address[1]}"

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield replying
        server.shutdown()


@pytest.mark.slow
@pytest.mark.parametrize("reply", REPLIES)
def test_no_reply_brings_the_secret_into_an_error(reply, replying, caplog, capsys, monkeypatch):
    caplog.set_level(logging.DEBUG, "shoal")
    url, found = replying(REPLIES[reply]), []
    with shoal.sync.HttpClient([url], plaintext=True, token=OTHER, request_timeout=0.1) as client:
        for call in client.submit, client.query:
            with pytest.raises(CommandFailed) as caught:
                call(READ)
            found += texts(caught.value)
    with pytest.raises(shoal.Unreachable) as caught:
        shoal.sync.connect(url, token=OTHER, timeout=0.1).start()
    monkeypatch.setenv("SHOAL_TOKEN", OTHER)
    for words in ["store", "status"], ["store", "backup", "-"], ["quota", "list"]:
        assert main([*words, "--at", url, "--timeout", "0.2"]) == 1

    assert not shows(OTHER, *found, *texts(caught.value), caplog.text, *capsys.readouterr())


@pytest.mark.parametrize("reply", REPLIES)
@on_loop
async def test_the_error_of_each_attempt_is_free_of_the_secret(reply, replying):
    """Only the last attempt's error becomes the cause, and that is often a timeout."""
    url = replying(REPLIES[reply])
    async with HttpClient([url], plaintext=True, token=OTHER) as client:
        with pytest.raises(OSError, match=r"HTTP|cut off|disconnected|reset") as posted:
            await client._execute(url, b"", 5)
        with pytest.raises((OSError, NoUpgrade)) as upgraded:
            await client._pool.upgrade(url)

    assert not shows(OTHER, *texts(posted.value), *texts(upgraded.value))


@pytest.mark.slow
def test_an_error_names_a_server_without_the_credentials_of_its_url(replying):
    url = replying(page("502 Bad Gateway", ""))
    urls = [url.replace("//", f"//user:{OTHER}@") + f"/prefix?key={OTHER}#{OTHER}"]

    with shoal.sync.HttpClient(urls, plaintext=True, request_timeout=0.5) as client:
        for call in client.submit, client.query:
            with pytest.raises(CommandFailed, match="status 502") as caught:
                call(READ)
            assert not shows(OTHER, *texts(caught.value))

    assert f"{url}/prefix: " in str(caught.value)


def test_the_names_follow_the_list_and_lead_to_the_whole_urls():
    names = NamedUrls(urls := ["http://a/x@y", "http://u:p@b/?q"])
    urls.append(f"http://c/{SECRET}")

    assert dict(names) == dict(
        zip(["http://a/x@y", "http://b/", "http://c/shoal_..."], urls, strict=True)
    )
    assert len(names) == 3


@pytest.mark.slow
@on_loop
async def test_a_url_with_a_query_string_still_reaches_its_server():
    async with Cluster() as cluster:
        client = await cluster.client([f"{cluster.urls['a']}/?key={OTHER}"])
        await client.submit(COUNT)

        assert await client.query(READ)


def test_a_failure_without_a_response_keeps_its_text():
    assert describe_failure(aiohttp.ClientOSError(104, "reset")) == "[Errno 104] reset"
