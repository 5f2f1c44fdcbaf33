"""The topology of the Compose file works, with network namespaces in place of containers.

The client's host reaches only the published ports, as with Docker Desktop. No Docker runs.
"""

import os
import subprocess
import sys
from contextlib import ExitStack

import pytest
import yaml

from tests.nemesis import hosts
from tests.support.production import FOLDER, image_words

KEY = "AAECAwQFBgcICQoLDA0ODw=="

#: Runs a command with its own host name and /etc/hosts.
CONTAINER = 'hostname "$1" && mount --bind "$2" /etc/hosts && shift 2 && exec "$@"'

#: Runs in the client's namespace, and forwards each published port as Docker's proxy does: its
#: outgoing connections are opened in another namespace.
CLIENT = """
import asyncio, contextlib, ctypes, os, socket, sys
import shoal
from tests.support.forwarding import forwarded

def outside(space):
    def make():
        own, other = os.open("/proc/thread-self/ns/net", 0), os.open(space, 0)
        assert ctypes.CDLL(None).setns(other, 0) == 0
        made = socket.socket()
        assert ctypes.CDLL(None).setns(own, 0) == 0
        os.close(own), os.close(other)
        return made
    return make

async def main(space, *published):
    async with contextlib.AsyncExitStack() as stack:
        places = []
        for each in published:
            _, port, host, inner = each.split(":")
            place = forwarded((host, int(inner)), int(port), outside(space))
            places.append(await stack.enter_async_context(place))
        def connect(*where):
            url = "shoal://" + ",".join(where)
            return shoal.connect(url, key=os.environ["SHOAL_KEY"], timeout=90)
        for place in places:
            while True:
                try:
                    async with connect(place) as store:
                        await store.increment("count")
                    break
                except shoal.Unreachable:
                    await asyncio.sleep(0.2)
        async with connect(*places) as store:
            while len((status := await store._backend.status(5)).voters) < 3 or not status.leader:
                await asyncio.sleep(0.2)
            print(status.leader, flush=True)
            await asyncio.to_thread(input)
            await store.put("after", b"failover")
            print((await store.get("count")).value.decode(), flush=True)

asyncio.run(main(*sys.argv[1:]))
"""


@pytest.mark.slow
@pytest.mark.interop
def test_a_client_on_the_host_uses_each_published_port_and_survives_the_leaders_death(tmp_path):
    if reason := hosts.missing():
        pytest.skip(reason)
    services = yaml.safe_load((FOLDER / "compose.yaml").read_text())["services"]
    tag, environment = f"shoal-compose{os.getpid()}", {**os.environ, "SHOAL_KEY": KEY}
    with ExitStack() as stack:
        network = hosts.Hosts([*services, "proxy"], tag)
        stack.callback(network.close)
        names = tmp_path / "hosts"
        names.write_text("".join(f"{network.address[name]} {name}\n" for name in services))

        def start(*words, **options):
            process = stack.enter_context(subprocess.Popen(words, env=environment, **options))
            stack.callback(process.kill)
            return process

        servers, published = {}, []
        for name, service in services.items():
            assert service["volumes"] == [f"{name}:/data"]
            assert "SHOAL_KEY" in service["environment"]
            words = [*image_words(), *service["command"]]
            words = [word.replace("/data", str(tmp_path / name)) for word in words]
            container = ["unshare", "--uts", "--mount", "sh", "-c", CONTAINER, "sh"]
            command = [sys.executable, "-m", *words]
            servers[name] = start(
                *network.inside(name), *container, service["hostname"], str(names), *command
            )
            outer, _, inner = service["ports"][0].rpartition(":")
            published.append(f"{outer}:{network.address[name]}:{inner}")
        client = start(
            *("unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"),
            *(sys.executable, "-c", CLIENT, f"/run/netns/{tag}-proxy", *published),
            cwd=FOLDER.parents[1],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

        servers[client.stdout.readline().strip()].kill()

        assert client.communicate("\n", timeout=200)[0] == "3\n"
