"""Libraries that open sockets in C are rejected before they reach the real network."""

import select
import socket
import subprocess
import sys

import pytest

from shoal.testing import CannotSimulate
from tests.runtime.testing.support import failure

grpc = pytest.importorskip("grpc")
zmq = pytest.importorskip("zmq")
zmq_asyncio = pytest.importorskip("zmq.asyncio")

pytestmark = pytest.mark.slow


@pytest.fixture
def address():
    """The address of a real loopback server, which must receive no connection."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield f"127.0.0.1:{server.getsockname()[1]}"
        assert select.select([server], [], [], 0.02)[0] == []


def rejection(use):
    async def program():
        use()

    error = failure(program, seconds=1)
    assert isinstance(error, CannotSimulate)
    return str(error)


@pytest.mark.parametrize(
    "use",
    [
        lambda address: grpc.insecure_channel(address).unary_unary("/a/b")(b"", timeout=0.1),
        grpc.aio.insecure_channel,
        lambda _: grpc.server(None),
        lambda _: grpc.aio.server(),
    ],
    ids=["channel", "aio channel", "server", "aio server"],
)
def test_grpcio_is_rejected(use, address):
    assert 'shoal.connect("etcd://...")' in rejection(lambda: use(address))


def test_a_grpcio_channel_from_before_the_simulation_is_rejected(address):
    with grpc.insecure_channel(address) as channel:
        call = channel.unary_unary("/a/b")
        assert "grpcio" in rejection(lambda: call(b"", timeout=0.1))


@pytest.mark.parametrize("library", [zmq, zmq_asyncio], ids=["blocking", "asyncio"])
def test_pyzmq_is_rejected(library, address):
    with library.Context() as context:
        assert "pyzmq" in rejection(lambda: context.socket(zmq.PUSH).connect(f"tcp://{address}"))


def test_a_pyzmq_socket_is_rejected_only_during_the_simulation(address):
    with zmq.Context() as context, context.socket(zmq.PUSH) as push:
        assert "pyzmq" in rejection(lambda: push.connect(f"tcp://{address}"))
        assert push.bind_to_random_port("tcp://127.0.0.1")


def test_a_library_that_the_program_imports_first_is_rejected(address):
    script = f"""
import sys
from shoal.testing.runner.decorator import play

async def program():
    import zmq
    zmq.Context().socket(zmq.PUSH).connect("tcp://{address}")

async def test(cluster):
    await cluster.run(program, virtual_minutes=0.01)

assert "zmq" not in sys.modules
play(test, 1, ["n1"])
"""
    command = [sys.executable, "-c", script]
    result = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert "CannotSimulate: a pyzmq socket cannot be simulated" in result.stderr
