"""A recovered cluster and the original report each other, and both keep serving."""

import shutil

import pytest

import shoal.etcd
from shoal.command.main import main
from tests.support.etcd.gateway import get, post
from tests.support.ports import free_port
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def server(directory, name, port, *peers):
    url = f"http://127.0.0.1:{port}"
    cluster = [f"{name}={url}", *(f"n{each}=http://127.0.0.1:{each}" for each in peers)]
    return shoal.etcd.server(
        name=name,
        data_dir=directory,
        listen_peer_urls=url,
        initial_advertise_peer_urls=url,
        initial_cluster=",".join(cluster),
    )


@pytest.mark.parametrize("name", ["test", "n1"])
def test_a_recovered_copy_is_reported_and_stops_no_server(tmp_path, name):
    port = free_port()
    with server(tmp_path / "data", "n1", port) as original:
        original.stop()
        shutil.copytree(tmp_path / "data", tmp_path / "copy")
        original.start()
        assert main(["store", "recover", "--accept-data-loss", str(tmp_path / "copy")]) == 0
        with server(tmp_path / "copy", name, free_port(), port) as copy:
            wait_until(lambda: "shoal_store_foreign_servers 1" in get(original, "/metrics")[1])

            status = post(original, "/v3/maintenance/status")[1]
            assert status["errors"] == [f"{name} belongs to another cluster"]
            for each in (original, copy):
                assert post(each, "/v3/kv/put", key="YQ==")[0] == 200
