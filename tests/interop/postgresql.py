"""PostgreSQL servers and PgBouncer, in temporary directories on loopback.

`$SHOAL_POSTGRESQL` selects the directory of another version's programs.
"""

import asyncio
import os
import pwd
import selectors
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import psycopg

import shoal
from tests.interop.agents import until
from tests.interop.conftest import required
from tests.support.ports import free_place

PASSWORD = "s3cret-word"

ISOLATION_LEVELS = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]

_FOUND = sorted(Path("/usr/lib/postgresql").glob("*/bin"))
PROGRAMS = os.environ.get("SHOAL_POSTGRESQL") or (str(_FOUND[-1]) if _FOUND else None)
PGBOUNCER = shutil.which("pgbouncer") or shutil.which("pgbouncer", path="/usr/sbin")


class Program:
    """A server in its own directory. As root it runs as `nobody`, because both refuse root."""

    def __init__(self):
        self.directory = Path(tempfile.mkdtemp(prefix="shoal-postgresql-"))
        self.address = free_place()
        self.port = int(self.address.rpartition(":")[2])
        self.process = None
        self._user = {}
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            os.chown(self.directory, nobody.pw_uid, nobody.pw_gid)
            self._user = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}

    def url(self, schema="shoal", user="app"):
        return f"postgresql://{user}:{PASSWORD}@{self.address}/app?schema={schema}"

    def connect(self, user="admin"):
        return psycopg.connect(self.url(user=user).partition("?")[0], autocommit=True)

    def sql(self, statement, parameters=None):
        """Run a statement as the superuser; return the first value, if any."""
        with self.connect() as connection:
            cursor = connection.execute(statement, parameters)
            return (cursor.fetchone() or [None])[0] if cursor.description else None

    def launch(self, *command):
        with (self.directory / "log").open("ab") as log:
            self.process = subprocess.Popen(
                command, stdout=log, stderr=log, cwd=self.directory, **self._user
            )

    def is_ready(self):
        assert self.process.poll() is None, (self.directory / "log").read_text()
        with suppress(psycopg.OperationalError):
            return self.sql("SELECT true")
        return False

    def close(self):
        self.kill()
        shutil.rmtree(self.directory)

    def kill(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()


class Postgres(Program):
    """A primary, or a standby of `primary`. The ordinary role `app` owns the database."""

    def __init__(self, primary=None, **settings):
        self.programs = Path(required(PROGRAMS, "postgres", "postgresql"))
        super().__init__()
        self.data = self.directory / "data"
        self.settings = {
            "port": self.port,
            "listen_addresses": "127.0.0.1",
            "unix_socket_directories": "",
            "shared_buffers": "32MB",
            "dynamic_shared_memory_type": "mmap",
            **settings,
        }
        if primary is None:
            self.run("initdb", "-N", "-U", "admin", "-E", "UTF8", "--no-locale", "-D", self.data)
            (self.data / "pg_hba.conf").write_text(
                "host all,replication admin 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 md5\n"
            )
            script = f"CREATE ROLE app LOGIN PASSWORD '{PASSWORD}'\nCREATE DATABASE app OWNER app\n"
            self.run("postgres", "--single", "-F", "-D", self.data, "postgres", input=script)
        else:
            source = f"host=127.0.0.1 port={primary.port} user=admin"
            self.run("pg_basebackup", "-N", "-R", "-c", "fast", "-d", source, "-D", self.data)
        self.start()

    def run(self, program, *arguments, **options):
        command = [self.programs / program, *arguments]
        options |= {"capture_output": True, "text": True, "cwd": self.directory, **self._user}
        done = subprocess.run(command, check=False, **options)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def start(self):
        flags = [f"--{name}={value}" for name, value in self.settings.items()]
        self.launch(self.programs / "postgres", "-D", self.data, *flags)
        until(self.is_ready, 120)

    def kill(self):
        """Crash: the server's processes exit at once, without a checkpoint."""
        if self.process is not None and self.process.poll() is None:
            self.process.send_signal(signal.SIGQUIT)
            self.process.wait()

    def restart(self):
        self.kill()
        self.start()

    def configure(self, name, value):
        self.sql(f"ALTER SYSTEM SET {name} = '{value}'")
        self.sql("SELECT pg_reload_conf()")
        until(lambda: self.sql(f"SHOW {name}") == value, 60)

    def require_standby(self):
        self.configure("synchronous_standby_names", "*")
        until(lambda: self.sql("SELECT sync_state FROM pg_stat_replication") == "sync", 60)

    def promote(self):
        assert self.sql("SELECT pg_promote()")


class PgBouncer(Program):
    """A pooler in transaction mode that gives each statement another server connection."""

    def __init__(self, server, size=4):
        program = required(PGBOUNCER, "pgbouncer", "pgbouncer")
        super().__init__()
        (self.directory / "users").write_text(f'"app" "{PASSWORD}"\n"admin" "{PASSWORD}"\n')
        (self.directory / "ini").write_text(
            f"[databases]\napp = host=127.0.0.1 port={server.port}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {self.port}\n"
            "unix_socket_dir =\nauth_type = md5\nauth_file = users\npool_mode = transaction\n"
            f"default_pool_size = {size}\nserver_round_robin = 1\nserver_login_retry = 1\n"
        )
        self.launch(program, "ini")
        until(self.is_ready, 60)


class Proxy:
    """Forwards TCP connections to a server, and counts and drops their traffic.

    Attributes:
        statements: The number of statements that clients have sent.
        filter: Called with (data, is_request). Returns the bytes to forward. If they differ from
            `data`, the connection falls silent afterwards.
    """

    def __init__(self, server):
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self.statements = 0
        self.filter = lambda data, _: data
        self._port, self._sockets, self._silent = server.port, [], set()
        self._thread = threading.Thread(target=self._accept)
        self._thread.start()

    url = Program.url

    def _accept(self):
        with suppress(OSError):
            while True:
                client = self._listener.accept()[0]
                threading.Thread(target=self._forward, args=[client], daemon=True).start()

    def _forward(self, client):
        with (
            suppress(OSError),
            client,
            socket.create_connection(("127.0.0.1", self._port)) as server,
            selectors.DefaultSelector() as selector,
        ):
            self._sockets.append(client)
            for source, target in ((client, server), (server, client)):
                source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                selector.register(source, selectors.EVENT_READ, target)
            while client not in self._silent:
                for key, _ in selector.select():
                    if not (data := key.fileobj.recv(1 << 16)):
                        return
                    is_request = key.fileobj is client
                    self.statements += is_request and data.endswith(b"S\0\0\0\4")
                    if client not in self._silent:
                        key.data.sendall(passed := self.filter(data, is_request))
                        if passed != data:
                            self._silent.add(client)
            until(lambda: self._listener.fileno() < 0, 3600)

    def silence(self):
        """Make the open connections drop all traffic. New connections work."""
        self._silent.update(self._sockets)

    def close(self):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        self._listener.close()
        for each in self._sockets:
            with suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)


class PostgresqlRig:
    """The backend operations that the conformance suite needs."""

    def __init__(self, _directory, *, is_pooled=False):
        if is_pooled:
            required(PGBOUNCER, "pgbouncer", "pgbouncer")
        self.server = Postgres()
        self.parts = [self.server, *([PgBouncer(self.server)] if is_pooled else [])]
        self.proxy = Proxy(self.parts[-1])
        self.url = self.proxy.url()

    def connect(self, **options):
        return shoal.connect(self.url, **options)

    async def ready(self):
        async with self.connect():
            pass

    def close(self):
        for part in (self.proxy, *reversed(self.parts)):
            part.close()

    async def compact(self, _store, revision):
        self.server.sql("UPDATE shoal.head SET compacted = %s", [revision])
        self.server.sql("DELETE FROM shoal.history WHERE revision <= %s", [revision])

    @asynccontextmanager
    async def leader_killed(self, _store):
        await asyncio.to_thread(self.server.restart)
        yield

    @asynccontextmanager
    async def endpoint_paused(self, _store):
        self.proxy.silence()
        yield

    endpoint_partitioned = endpoint_paused
