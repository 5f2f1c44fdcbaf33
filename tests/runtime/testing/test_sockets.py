"""TCP and UDP between simulated hosts."""

import asyncio
import contextvars
import datetime as dt
import errno
import http.server
import random
import socket
import ssl
import threading
import time
import urllib.request
from contextlib import closing, suppress

import pytest

import kvstore
from raft.statemachine import MemoryStorage
from shoal import Member
from shoal.drivers import RaftDriver, TcpTransport
from shoal.testing import CannotSimulate
from shoal.testing.runner.decorator import play
from shoal.testing.sim.fault_plan import Fault
from tests.runtime.testing.support import failure, simulate, story

pytestmark = pytest.mark.slow


def forever():
    return asyncio.Event().wait()


async def echo(reader, writer):
    with closing(writer):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()


async def ping(name):
    """n1 echoes; n2 prints the time of each round trip on one connection, or its error."""
    if name == "n1":
        await asyncio.start_server(echo, port=9000)
        await forever()
    await asyncio.sleep(1.0)
    reader, writer = await asyncio.open_connection("n1", 9000)
    try:
        while True:
            began = time.monotonic()
            writer.write(b"ping")
            await reader.readexactly(4)
            print(time.monotonic() - began)
            await asyncio.sleep(0.5)
    except (OSError, asyncio.IncompleteReadError) as error:
        print(type(error).__name__, round(time.monotonic()))


@pytest.mark.parametrize("kind", ["cut", "cut out", "pause"])
def test_a_connection_stalls_during_a_fault_and_then_continues(kind):
    times = [float(line) for line in simulate(ping, Fault(10, kind, "n1", 5), hosts=2).printed]

    assert 4.4 < max(times) < 5.5
    assert sorted(times)[-2] < 0.01


@pytest.mark.parametrize(
    ("kind", "last"),
    [
        ("process", "IncompleteReadError 10"),  # the kernel closes the socket
        ("reset", "ConnectionResetError 10"),
        ("power", "ConnectionResetError 15"),  # silence until the host is back
    ],
)
def test_a_connection_breaks(kind, last):
    assert simulate(ping, Fault(10, kind, "n1", 5), hosts=2).printed[-1] == last


def test_a_stream_arrives_complete_and_in_order_despite_losses():
    data = random.Random(1).randbytes(2_000_000)

    async def program(name):
        if name == "n1":
            await asyncio.start_server(echo, "0.0.0.0", 9000)
            await forever()
        await asyncio.sleep(11.0)
        reader, writer = await asyncio.open_connection("n1", 9000)
        writer.write(data)
        print("buffered", writer.transport.get_write_buffer_size() > 0)
        writer.write_eof()
        print("equal", await reader.read() == data)

    printed = simulate(program, Fault(10, "loss", "n1", 9), hosts=2).printed
    assert printed == ["buffered True", "equal True"]


def test_tcp_does_not_preserve_message_boundaries():
    async def show(reader, _):
        while data := await reader.read(100):
            print(len(data))

    async def program(name):
        if name == "n1":
            await asyncio.start_server(show, port=9000)
            await forever()
        await asyncio.sleep(1.0)
        _, writer = await asyncio.open_connection("n1", 9000)
        for _ in range(150):
            writer.write(b"0123456789")
            await asyncio.sleep(0.1)

    sizes = [int(line) for line in simulate(program, Fault(5, "loss", "n1", 9), hosts=2).printed]
    assert min(sizes) < 10 < max(sizes)
    assert sum(sizes) == 1500


@pytest.mark.parametrize("kind", [None, "loss", "cut"])
def test_datagrams_are_lost_reordered_and_duplicated_only_by_faults(kind):
    class Show(asyncio.DatagramProtocol):
        def datagram_received(self, data, addr):
            assert addr == ("127.0.1.2", 53)
            print(data.decode())

    async def program(name):
        loop = asyncio.get_running_loop()
        transport, _ = await loop.create_datagram_endpoint(Show, local_addr=("0.0.0.0", 53))
        await asyncio.sleep(1.0)
        for number in range(200 if name == "n2" else 0):
            transport.sendto(b"%d" % number, ("n1", 53))
            await asyncio.sleep(0.05)
        await forever()

    faults = [Fault(3, kind, "n1", 5)] if kind else []
    got = [int(line) for line in simulate(program, *faults, hosts=2).printed]

    assert (len(set(got)) < 200) == (kind is not None)
    assert (got != sorted(got)) == (len(got) > len(set(got))) == (kind == "loss")


def test_loopback_is_private_to_each_host():
    async def program(name):
        await asyncio.start_server(lambda _, out: out.write(name.encode()), "127.0.0.1", 80)
        await asyncio.sleep(1.0)
        for host in ("localhost", "127.0.0.1"):
            reader, _ = await asyncio.open_connection(host, 80)
            assert await reader.read(2) == name.encode()
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection("n1", 80)
        await forever()

    lines = story(simulate(program, hosts=2))
    assert "n1 rejects traffic for 127.0.1.1: port 80 is bound to 127.0.0.1 only" in lines


def test_bind_fails_as_on_a_real_host():
    def program():
        with socket.create_server(("", 80)), socket.socket() as other:
            for address, number in [("", errno.EADDRINUSE), ("test", errno.EADDRNOTAVAIL)]:
                with pytest.raises(OSError, match=rf"Errno {number}\]"):
                    other.bind((address, 80))
        socket.create_server(("", 80)).close()
        print("done")

    assert simulate(program).printed == ["done"]


def test_a_datagram_for_a_host_outside_the_simulation_is_refused():
    def program():
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.connect(("127.0.0.9", 9))
            udp.sendto(b"", ("statsd.invalid", 9))

    error = failure(program)
    assert isinstance(error, CannotSimulate)
    assert "statsd.invalid" in str(error)


def test_code_in_an_empty_context_stays_in_its_process():
    async def child():
        print(socket.gethostname(), time.monotonic())

    async def program():
        with contextvars.Context().run(socket.socket) as made:
            print(type(made).__name__)
        await asyncio.create_task(child(), context=contextvars.Context())

    assert simulate(program).printed == ["SimulatedSocket", "n1 0.0"]


def test_the_low_level_socket_methods_of_the_loop_work():
    async def program():
        loop = asyncio.get_running_loop()
        with socket.create_server(("", 80)) as server, socket.socket() as client:
            server.setblocking(False)
            client.setblocking(False)
            await loop.sock_connect(client, ("n1", 80))
            accepted, _ = await loop.sock_accept(server)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(loop.sock_recv(accepted, 9), 1.0)
            await loop.sock_sendall(client, b"hello")
            print(await loop.sock_recv(accepted, 9))

    assert simulate(program).printed == ["b'hello'"]


def test_blocking_servers_and_clients_run_in_threads():
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            time.sleep(float(self.path[1:]))
            self.send_response(200)
            self.end_headers()
            self.wfile.write(socket.gethostname().encode())

    def program(name):
        server = http.server.ThreadingHTTPServer(("", 80), Handler)
        threading.Thread(target=server.serve_forever).start()
        time.sleep(1.0)
        if name == "n2":
            with urllib.request.urlopen("http://n1/0.5", timeout=2.0) as response:
                print(response.read().decode())
            with pytest.raises(TimeoutError):
                urllib.request.urlopen("http://n1/3", timeout=2.0)
            print(round(time.monotonic(), 1))

    assert simulate(program, hosts=2, seconds=6).printed == ["n1", "3.5"]


@pytest.mark.slow
def test_aiohttp_runs_unchanged_and_shuts_down_on_sigterm():
    from aiohttp import ClientError, ClientSession, web  # noqa: PLC0415

    async def hello(_):
        return web.Response(text=socket.gethostname())

    async def poll():
        async with ClientSession() as session:
            while True:
                with suppress(ClientError):
                    async with session.get("http://n1:8080/") as response:
                        print("got", await response.text())
                await asyncio.sleep(2.0)

    async def background(_):
        task = asyncio.create_task(poll())
        yield
        task.cancel()
        print("cleans up")

    def program():
        app = web.Application()
        app.router.add_get("/", hello)
        app.cleanup_ctx.append(background)
        web.run_app(app, print=None)

    cluster = simulate(program, Fault(5, "terminate", "n1", 3), hosts=2, seconds=15)
    lines = story(cluster)
    assert lines.index("n1 prints cleans up") < lines.index("n1 has ended")
    assert "n2 prints got n1" in lines[lines.index("n1 has ended") :]


@pytest.mark.slow
def test_each_host_has_its_own_worker_threads_for_fastapi():
    import fastapi  # noqa: PLC0415
    import httpx  # noqa: PLC0415
    import uvicorn  # noqa: PLC0415

    def program():
        app = fastapi.FastAPI()

        @app.get("/")
        def blocking():
            time.sleep(0.1)
            return socket.gethostname()

        uvicorn.run(app, host="0.0.0.0")

    async def ask(cluster):
        async with httpx.AsyncClient(verify=False) as client:
            for host in ("n1", "n2", "n1"):
                assert (await client.get(f"http://{host}:8000/")).json() == host
            cluster._world.kill(cluster._world.hosts["n1"])
            assert (await client.get("http://n2:8000/")).json() == "n2"
            with pytest.raises(httpx.ConnectError):
                await client.get("http://n1:8000/")

    simulate(program, hosts=2, seconds=1, then=ask)


def test_a_simulation_does_not_use_the_real_worker_threads_of_anyio():
    import anyio.to_thread  # noqa: PLC0415

    def worker():
        return anyio.to_thread.run_sync(threading.current_thread)

    async def check(_):
        assert await worker() is not real

    real = asyncio.run(worker())
    simulate(lambda: time.sleep(5), seconds=1, then=check)
    asyncio.run(worker()).join()  # Other tests count threads.
    real.join()


def test_tls_works_with_asyncio(tmp_path):
    from cryptography import x509  # noqa: PLC0415
    from cryptography.hazmat.primitives import serialization as formats  # noqa: PLC0415
    from cryptography.hazmat.primitives.asymmetric import ed25519  # noqa: PLC0415

    key = ed25519.Ed25519PrivateKey.generate()
    name = x509.Name.from_rfc4514_string("CN=n1")
    period = dt.datetime(2000, 1, 1, tzinfo=dt.UTC), dt.datetime(2200, 1, 1, tzinfo=dt.UTC)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, *period)
    pem = tmp_path / "n1.pem"
    pem.write_bytes(
        builder.sign(key, None).public_bytes(formats.Encoding.PEM)
        + key.private_bytes(
            formats.Encoding.PEM, formats.PrivateFormat.PKCS8, formats.NoEncryption()
        )
    )
    server, client = (
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER),
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT),
    )
    server.load_cert_chain(pem)
    client.load_verify_locations(pem)

    async def program():
        await asyncio.start_server(echo, port=443, ssl=server)
        reader, writer = await asyncio.open_connection("n1", 443, ssl=client)
        writer.write(b"secret\n")
        print((await reader.readline()).decode().strip())

    assert simulate(program).printed == ["secret"]


@pytest.mark.slow
def test_memberlist_runs_on_asyncio_sockets():
    from memberlist import Config, MemberFailed, MemberJoined, Memberlist  # noqa: PLC0415
    from shoal.drivers.asyncio_driver import Driver  # noqa: PLC0415

    def show(event):
        if isinstance(event, MemberJoined | MemberFailed):
            print(type(event).__name__, event.node.name)

    async def program(name):
        def make(address, now):
            return Memberlist(name, address, Config.lan(), rng=random.Random(), now=now)

        driver = await Driver.start(make, show, socket.gethostbyname(name), 7000)
        await asyncio.sleep(1.0)
        driver.call(driver.machine.join, [(socket.gethostbyname("n1"), 7000)])
        await forever()

    lines = story(simulate(program, Fault(5, "cut", "n3", 15), hosts=3, seconds=20))
    assert {"n2 prints MemberJoined n3", "n2 prints MemberFailed n3"} <= set(lines)
    assert "n2 prints MemberFailed n1" not in lines


@pytest.mark.slow
def test_a_connection_is_closed_if_its_server_closes_right_after_accepting_it():
    async def program():
        server = await asyncio.start_server(lambda *_: print("served"), "0.0.0.0", 9000)
        loop = asyncio.get_running_loop()
        accept = loop._accept_connection

        def accept_and_close(*args):
            accept(*args)
            server.close()

        listener = server._sockets[0]
        loop.add_reader(listener, accept_and_close, asyncio.Protocol, listener, None, server)
        reader, writer = await asyncio.open_connection("n1", 9000)
        print(await asyncio.wait_for(reader.read(), 1))
        writer.close()

    assert simulate(program, seconds=3).printed == ["b''"]


def throttled(program, rate):
    async def test(cluster):
        cluster.throttle("n1", rate)
        await cluster.run(program, virtual_minutes=0.6)

    return play(test, 1, ["n1", "n2"], planned=()).printed


async def upload(name):
    if name == "n1":
        await asyncio.start_server(echo, port=9000)
        await forever()
    await asyncio.sleep(1.0)
    reader, writer = await asyncio.open_connection("n1", 9000)
    began, data = time.monotonic(), bytes(range(250)) * 4000
    for start in range(0, len(data), 500):
        writer.write(data[start : start + 500])
    print(await reader.readexactly(len(data)) == data, round(time.monotonic() - began))
    await forever()


@pytest.mark.parametrize(("rate", "seconds"), [(100_000, 10), (None, 0)])
def test_a_throttled_host_limits_its_connections(rate, seconds):
    assert throttled(upload, rate) == [f"True {seconds}"]


def flood(name):
    with socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.bind(("", 9000))
        time.sleep(1.0)
        if name == "n2":
            for _ in range(100):
                udp.sendto(bytes(1 << 15), ("n1", 9000))
        while True:
            print(len(udp.recv(1 << 16)), round(time.monotonic()))


def test_a_throttled_host_drops_the_datagrams_that_its_queue_cannot_hold():
    assert throttled(flood, 1 << 15) == [f"32768 {second}" for second in range(2, 10)]


async def publish(name, address, others):
    async with Member(name=name, bind=address, join=others) as member:
        await member.set_state("k", bytes(200_000))
        await member.states.wait_for(lambda states: len(states) == 2)
        print(round(time.monotonic()))
        await forever()


def test_a_throttled_host_limits_its_gossip():
    assert min(map(int, throttled(publish, 40_000))) >= 5


def test_the_first_hosts_address_causes_no_warning_about_debians_hosts_file(caplog):
    async def program():
        transport = TcpTransport({"n1": ("n1", 7000)}, plaintext=True)
        options = {"send": transport.send, "initial": ["n1"]}
        server = RaftDriver(kvstore.Replica(), "n1", MemoryStorage(), **options)
        async with transport.run(server), server:
            await server.ready()
            addresses.append(socket.gethostbyname("n1"))
            await forever()

    addresses = []
    simulate(program, seconds=5)

    assert addresses == ["127.0.1.1"]
    assert "no other host" not in caplog.text
