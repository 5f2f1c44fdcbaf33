"""The machine, and the versions of the peers and tools that the benchmarks need."""

import os
import platform
import re
import subprocess
import tomllib
from importlib import metadata
from pathlib import Path

from tests.benchmarks.clusters import GO_PATH, ORIGINALS, ZOOKEEPER_JAR
from tests.support.source import ROOT

PACKAGES = "PySyncObj", "aiohttp", "grpcio", "protobuf"
GO_CLIENTS = "go.etcd.io/etcd/clientv3", "github.com/samuel/go-zookeeper/zk"
#: The command that prints a version, and the Debian packages. Debian's later Serfs print 0.8.2.
PROGRAMS = {
    "etcd": (["etcd", "--version"], "etcd-server"),
    "Serf": (["serf", "version"], "serf"),
    "Consul": ([*ORIGINALS["consul"], "version"], "consul, or set SHOAL_CONSUL to its path"),
    "ZooKeeper": (
        ["java", "-cp", ZOOKEEPER_JAR, "org.apache.zookeeper.version.VersionInfoMain"],
        "zookeeper",
    ),
    "Go": (["go", "version"], "golang-go"),
    "Go clients": (
        ["ls", "-d", *(f"{GO_PATH}/src/{client}" for client in GO_CLIENTS)],
        "golang-etcd-server-dev and golang-github-samuel-go-zookeeper-dev",
    ),
    "OpenSSL": (["openssl", "version"], "openssl"),
    "curl": (["curl", "--version"], "curl"),
    "taskset": (["taskset", "--version"], "util-linux"),
}


def output(*command):
    """Return what a command prints, or None if it is missing or fails."""
    options = {"cwd": ROOT, "env": os.environ | {"CHECKPOINT_DISABLE": "1"}}  # no update check
    try:
        return subprocess.check_output(command, text=True, stderr=subprocess.DEVNULL, **options)
    except (OSError, subprocess.CalledProcessError):
        return None


def version(name):
    """Return the version of a package or program: None if it is missing, "" if it tells none."""
    if name in PACKAGES:
        return next((found.version for found in metadata.distributions(name=name)), None)
    text = output(*PROGRAMS[name][0])
    return text and "".join(re.findall(r"\d+\.\d+\.\d+", text)[:1])


def remedy(name):
    if name in PACKAGES:
        return "run pip install '.[test,examples,benchmarks]'"
    return f"install {PROGRAMS[name][1]}"


def describe(versions):
    release = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    commit = (output("git", "describe", "--always", "--dirty") or "unknown").strip()
    models = re.findall(r"(?m)^model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    lines = [
        f"Shoal {release}, commit {commit}",
        f"{platform.python_implementation()} {platform.python_version()}",
        f"{len(os.sched_getaffinity(0))} cores of {models[0] if models else platform.machine()}",
        *(f"{name} {number}" for name, number in versions.items() if number),
    ]
    return "\n".join(f"- {line}" for line in lines)
