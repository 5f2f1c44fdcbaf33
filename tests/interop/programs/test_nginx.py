"""nginx, with the lines of the guide to remote clients, in front of the complete program."""

import re
import signal
import socket
import ssl
from contextlib import contextmanager
from urllib.error import HTTPError
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

import pytest

import kvstore as kv
import shoal.sync
from tests.interop.programs.running import find, started
from tests.support.guide_service import Service
from tests.support.http_clients import COUNT, HOST, READ, visits
from tests.support.ports import free_port
from tests.support.reports import FOLDER
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.interop, pytest.mark.essential]
LINES = (FOLDER / "nginx.conf").read_text()


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    find("nginx", "apt-get install nginx")
    with Service(tmp_path_factory.mktemp("nginx"), extended=True) as running:
        for name in "abc":
            running.start(name)
        running.wait_until_ready(*"abc")
        yield running


def tls(service):
    return [service.folder / name for name in ("server.crt", "client.crt", "client.key")]


@contextmanager
def proxy(service, lines=LINES):
    """Yield the URL of nginx."""
    port, folder = free_port(), service.folder
    lines = re.sub(r":7(\d)03", lambda it: f":{service.ports[' abc'[int(it[1])]] + 3}", lines)
    kinds = "client_body", "proxy", "fastcgi", "uwsgi", "scgi"
    paths = "".join(f"{kind}_temp_path {kind};" for kind in kinds)
    (folder / "nginx.conf").write_text(
        "daemon off; master_process off; pid nginx.pid; error_log stderr; events {}"
        f" http {{ access_log off; {paths} {lines.replace('7443', f'{HOST}:{port}')} }}"
    )
    with started([find("nginx", ""), "-p", folder, "-c", "nginx.conf"], folder):
        wait_until(lambda: not socket.create_connection((HOST, port)).close(), ignore=OSError)
        yield f"https://{HOST}:{port}"


def test_locks_and_watches_pass_although_the_first_server_is_frozen(service):
    service.processes["a"].send_signal(signal.SIGSTOP)
    try:
        with (
            proxy(service) as url,
            shoal.sync.connect(url, tls=tls(service)) as store,
            store.view("config/") as view,
            store.lock("migration", ttl=30),
        ):
            store.put("config/large", value := bytes(500_000))

            assert view.wait_for(len, timeout=30) == {"config/large": value}
    finally:
        service.processes["a"].send_signal(signal.SIGCONT)


def test_a_command_of_several_megabytes_passes(service):
    puts = tuple(kv.Put(f"large/{number}", bytes(500_000)) for number in range(4))
    with proxy(service) as url, shoal.sync.HttpClient([url], tls=tls(service)) as client:
        assert kv.decode_result(client.submit(kv.encode_command(kv.Txn(then=puts))))


def test_a_client_without_a_certificate_is_refused(service):
    context = ssl.create_default_context(cafile=service.folder / "server.crt")
    context.check_hostname = False
    opener = build_opener(ProxyHandler({}), HTTPSHandler(context=context))
    with proxy(service) as url, pytest.raises(HTTPError, match="400") as caught:
        opener.open(f"{url}/query", READ, timeout=30)
    caught.value.close()


def test_without_the_lines_for_the_stream_only_http_client_works(service):
    with proxy(service, re.sub(r"proxy_(http_version|set_header).*", "", LINES)) as url:
        with pytest.raises(shoal.Unreachable, match="a proxy must pass WebSockets"):
            shoal.sync.connect(url, tls=tls(service), timeout=2).start()
        with shoal.sync.HttpClient([url], tls=tls(service)) as client:
            assert [visits(client.submit(COUNT)) for _ in range(3)] == [1, 2, 3]
