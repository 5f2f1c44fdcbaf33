"""`shoal.sync` in the workers of real uWSGI, of gunicorn with gevent, and of FastAPI."""

import os
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from urllib.request import ProxyHandler, build_opener

import pytest

from tests.support.environment import ENVIRONMENT
from tests.support.http_clients import HOST
from tests.support.ports import free_port
from tests.support.store_clients import servers_on_a_thread
from tests.support.waiting import wait_until

pytestmark = pytest.mark.interop

PRELUDE = """
import os, subprocess, time
import kvstore as kv, shoal.sync

URL, TLS = os.environ["STORE_URL"], tuple(os.environ["STORE_TLS"].split(os.pathsep))
"""

#: It uses both kinds of client during its import, which precedes the fork of the workers.
WSGI = """
os.environ["DJANGO_SETTINGS_MODULE"] = __name__
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}}
client, imported = shoal.sync.HttpClient([URL], tls=TLS), shoal.sync.connect(URL, tls=TLS)
client.query(kv.encode_command(kv.Get("config")))
imported.start()

def count():
    return int(kv.decode_result(client.submit(kv.encode_command(kv.Increment("n")))).entry.value)

def inherited():
    try:
        return imported.get("config")
    except shoal.NotRunning:
        return "NotRunning"

def locked():
    with shoal.sync.connect(URL, tls=TLS) as store, store.lock("seat"):
        from django.db import connection  # Django fails if its import precedes gevent's patches.

        number = int(entry.value) + 1 if (entry := store.get("seats")) else 1
        connection.cursor().execute("SELECT 1")  # Django refuses this on a running event loop.
        subprocess.run(["true"], check=True)  # gevent forks for this.
        time.sleep(0.02)
        store.put("seats", b"%d" % number)
    return number

def app(environment, start_response):
    body = str(globals().get(environment["PATH_INFO"][1:], str)()).encode()
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]
"""

#: FastAPI runs the two halves of a dependency and the route on any threads of its pool.
ASGI = """
from typing import Annotated
from fastapi import Depends, FastAPI

app, store = FastAPI(), shoal.sync.connect(URL, tls=TLS)
store.start()
resources = {"lock": store.lock("inventory"), "semaphore": store.semaphore("gpu", 3)}
running = set()

def hold(kind: str):
    with resources[kind] as held:
        yield held

@app.get("/")
def index():
    return 0

@app.get("/{kind}/{number}")
def work(number: int, held: Annotated[object, Depends(hold)]):
    running.add(number)
    time.sleep(0.02 + 0.05 * (number % 4))  # Requests end in another order than they began.
    together = len(running)
    running.remove(number)
    return together if held.is_held else 0
"""


class Site:
    """A web server's process, and the store that it uses."""

    def __init__(self, folder, servers):
        self.folder, self.servers, self.port = folder, servers, free_port()
        self.address, self.log = f"{HOST}:{self.port}", folder / "log"

    @contextmanager
    def run(self, text, *command):
        (self.folder / "web.py").write_text(text)
        tls = os.pathsep.join(map(str, self.servers.security["client"]["tls"]))
        environment = ENVIRONMENT | {"STORE_URL": self.servers.address, "STORE_TLS": tls}
        with (
            self.log.open("w") as log,
            subprocess.Popen(command, cwd=self.folder, env=environment, stderr=log) as server,
        ):
            try:
                wait_until(lambda: self.get("") is not None, timeout=60, ignore=OSError)
                yield
                assert "Traceback" not in self.log.read_text()
            finally:
                server.terminate()
                try:
                    server.wait(45)
                finally:
                    server.kill()
                    print(self.log.read_text())
        assert server.returncode in (0, -signal.SIGTERM)

    def get(self, path):
        opener = build_opener(ProxyHandler({}))
        with opener.open(f"http://{self.address}/{path}", timeout=30) as response:
            return response.read().decode()

    def numbers(self, paths):
        with ThreadPoolExecutor(8) as pool:
            return sorted(map(int, pool.map(self.get, paths)))

    def check_workers(self):
        assert self.numbers(["locked"] * 16) == list(range(1, 17))
        assert self.numbers(["count"] * 40) == list(range(1, 41))


@pytest.fixture
def site(tmp_path):
    with servers_on_a_thread(folder=tmp_path) as servers:
        yield Site(tmp_path, servers)


@pytest.mark.parametrize("options", [[], ["--lazy-apps"]], ids=["forked", "lazy"])
def test_the_workers_of_uwsgi_have_their_own_clients(site, options):
    pytest.importorskip("django")
    if not (uwsgi := shutil.which("uwsgi", path=ENVIRONMENT["PATH"])):
        pytest.skip("uWSGI is not installed: pip install uwsgi")
    command = [uwsgi, "--http-socket", site.address, "--module", "web:app", "--home", sys.prefix]
    command += ["--master", "--processes", "2", "--threads", "4", "--enable-threads"]

    with site.run(PRELUDE + WSGI, *command, "--need-app", "--die-on-term", *options):
        site.check_workers()
        assert site.get("inherited") == ("None" if options else "NotRunning")


@pytest.mark.parametrize(
    ("first_line", "options"),
    [
        ("", []),
        ("", ["--preload"]),
        ("from gevent import monkey; monkey.patch_all()", ["--preload"]),
    ],
    ids=["plain", "preload", "patched-preload"],
)
def test_the_workers_of_gunicorn_run_under_gevent(site, first_line, options):
    for module in "django", "gevent", "gunicorn":
        pytest.importorskip(module)
    (site.folder / "gunicorn.conf.py").write_text("control_socket_disable = True\n")
    command = [sys.executable, "-m", "gunicorn", "web:app", "-b", site.address, "-w2", "-kgevent"]

    with site.run(first_line + PRELUDE + WSGI, *command, *options):
        site.check_workers()
        assert site.get("inherited") == ("NotRunning" if options else "None")


@pytest.mark.parametrize(("kind", "limit"), [("lock", 1), ("semaphore", 3)])
def test_each_request_keeps_the_hold_of_its_fastapi_dependency(site, kind, limit):
    for module in "fastapi", "uvicorn":
        pytest.importorskip(module)
    command = [sys.executable, "-m", "uvicorn", "web:app", "--port", str(site.port)]

    with site.run(PRELUDE + ASGI, *command, "--host", HOST, "--no-access-log"):
        together = site.numbers(f"{kind}/{number}" for number in range(32))

    assert 1 <= together[0] <= together[-1] <= limit
