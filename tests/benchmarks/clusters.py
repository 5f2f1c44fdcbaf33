"""Start three-server etcd, ZooKeeper and Consul clusters, using Shoal or the upstream servers.

Both implementations get the same flags and configuration files. Each server has a separate loopback
address, which requires Linux, and listens on its system's standard ports.
"""

import json
import os
import subprocess
from contextlib import contextmanager

GO_PATH, ZOOKEEPER_JAR = "/usr/share/gocode", "/usr/share/java/zookeeper.jar"
ORIGINALS = {
    "etcd": ["etcd"],
    "zookeeper": [
        "java",
        "-cp",
        ZOOKEEPER_JAR,
        "org.apache.zookeeper.server.quorum.QuorumPeerMain",
    ],
    "consul": [os.environ.get("SHOAL_CONSUL", "consul")],
}
CLIENT_PORTS = {"etcd": 2379, "zookeeper": 2181, "consul": 8500}


def etcd_arguments(hosts, host, directory):
    return [
        f"--name={host}",
        f"--data-dir={directory}",
        "--initial-cluster=" + ",".join(f"{peer}=http://{peer}:2380" for peer in hosts),
        f"--listen-client-urls=http://{host}:2379",
        f"--advertise-client-urls=http://{host}:2379",
        f"--listen-peer-urls=http://{host}:2380",
        f"--initial-advertise-peer-urls=http://{host}:2380",
    ]


def zookeeper_arguments(hosts, host, directory):
    (directory / "myid").write_text(str(hosts.index(host) + 1))
    lines = [
        f"dataDir={directory}",
        f"clientPortAddress={host}",
        "clientPort=2181",
        "tickTime=2000",
        "initLimit=10",
        "syncLimit=5",
        "maxClientCnxns=0",
        "admin.enableServer=false",
        *(f"server.{number}={peer}:2888:3888" for number, peer in enumerate(hosts, 1)),
    ]
    (directory / "zoo.cfg").write_text("\n".join(lines))
    return [str(directory / "zoo.cfg")]


def consul_arguments(hosts, host, directory):
    settings = {
        "disable_update_check": True,
        "log_level": "warn",
        "limits": {"http_max_conns_per_client": 2000},
    }
    (directory / "consul.json").write_text(json.dumps(settings))
    return [
        "agent",
        "-server",
        "-bootstrap-expect=3",
        f"-node=n{hosts.index(host)}",
        f"-data-dir={directory / 'data'}",
        f"-bind={host}",
        f"-client={host}",
        f"-retry-join={hosts[0]}",
        "-retry-interval=1s",
        f"-config-file={directory / 'consul.json'}",
    ]


ARGUMENTS = {"etcd": etcd_arguments, "zookeeper": zookeeper_arguments, "consul": consul_arguments}


@contextmanager
def cluster(system, command, subnet, folder):
    """Start three servers in 127.0.SUBNET.0/24. Yield their client addresses."""
    hosts = [f"127.0.{subnet}.{number}" for number in (1, 2, 3)]
    processes = []
    try:
        for host in hosts:
            directory = folder / host
            directory.mkdir(mode=0o700)
            line = [*command, *ARGUMENTS[system](hosts, host, directory)]
            with (folder / f"{host}.log").open("w") as log:
                processes.append(subprocess.Popen(line, stdout=log, stderr=log, cwd=folder))
        yield [f"{host}:{CLIENT_PORTS[system]}" for host in hosts]
    finally:
        for process in processes:
            process.kill()
            process.wait()
