"""The ready server in a test's own process, and directories that other programs have written."""

import asyncio
import shutil
from contextlib import asynccontextmanager

from memberlist import Keyring
from shoal.disk import LogDirectory
from shoal.drivers import RaftDriver
from shoal.server import serve
from tests.support.guide_service import four_ports

HOST = "127.0.0.1"


def alone(directory=None, *, name="a", port=None, **options):
    """Return a cluster of one server, without TLS."""
    address, keyring = (HOST, port or four_ports()), Keyring([bytes(32)])
    return serve(name, address, directory=directory, keyring=keyring, tls=None, expect=1, **options)


@asynccontextmanager
async def other_program(directory, application):
    """Run a server `a` that is wired by hand."""
    server = RaftDriver(
        application,
        "a",
        LogDirectory(directory),
        send=print,
        expect=1,
        announce=lambda text: asyncio.get_running_loop().call_soon(server.discover, [text]),
    )
    async with server:
        await server.ready()
        yield server


def as_if_killed(directory):
    """Return a copy of a running server's directory."""
    ignore = shutil.ignore_patterns("admin.sock")
    return shutil.copytree(directory, directory.with_name("killed"), ignore=ignore)


def contents(directory):
    return {
        path: (path.stat().st_mode, path.is_file() and path.read_bytes())
        for path in (directory, *directory.rglob("*"))
    }
