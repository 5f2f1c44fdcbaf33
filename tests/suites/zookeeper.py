"""The suites of ZooKeeper's clients: aiozk, tooz, and the Go client."""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.runtime.zookeeper.raw import mode, wait_for
from tests.suites.suite import (
    Results,
    Selection,
    Side,
    Suite,
    Unavailable,
    install_step,
    python_environment,
    run_go_tests,
    run_pytest,
)
from tests.support.ports import free_port

AIOZK, TOOZ = "aiozk==0.32.0", "tooz[zookeeper,etcd3gw,redis,memcached,ipc]==9.2.0"

JAVA, ZOOKEEPER_JAR = shutil.which("java"), Path("/usr/share/java/zookeeper.jar")

GO_CLIENT = Path("/usr/share/gocode/src/github.com/samuel/go-zookeeper/zk")

#: Replaces the function with which the Go client's tests wait for their servers. That function
#: cannot parse the `srvr` output of ZooKeeper 3.8, and gives up too early on a busy host.
GO_SERVING = """
func serving(cluster *TestCluster) error {
    deadline := time.Now().Add(time.Minute)
    for _, server := range cluster.Servers {
        for {
            text, _ := fourLetterWord(fmt.Sprintf("127.0.0.1:%d", server.Port), "srvr", time.Second)
            if strings.Contains(string(text), "Mode: ") {
                break
            }
            if time.Now().After(deadline) {
                return fmt.Errorf("the server at port %d did not start", server.Port)
            }
            time.Sleep(100 * time.Millisecond)
        }
    }
    return nil
}
"""


def server_command(side: Side) -> list[str]:
    """Return the command that starts a server, without the path of `zoo.cfg`."""
    if side == "shoal":
        return [sys.executable, "-m", "shoal", "zookeeper"]
    if JAVA is None or not ZOOKEEPER_JAR.exists():
        raise Unavailable("ZooKeeper is not installed (Debian: apt-get install zookeeper)")
    options = ["-Xmx256m", "-XX:TieredStopAtLevel=1", "-Dzookeeper.admin.enableServer=false"]
    main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
    return [JAVA, *options, "-cp", str(ZOOKEEPER_JAR), main]


@contextmanager
def standalone(side: Side, work: Path) -> Iterator[int]:
    """Run a standalone server, and yield its port."""
    port, config = free_port(), work / "zoo.cfg"
    config.write_text(
        f"dataDir={work / 'data'}\nclientPortAddress=127.0.0.1\nclientPort={port}\n"
        "tickTime=2000\nmaxClientCnxns=0\n4lw.commands.whitelist=*\n"
    )
    command = [*server_command(side), str(config)]
    with (
        (work / "server.log").open("w") as log,
        subprocess.Popen(command, stdout=log, stderr=log) as server,
    ):
        try:
            wait_for(lambda: mode(port))
            yield port
            if server.poll() is not None:
                raise RuntimeError(f"the server exited during the tests; see {log.name}")
        finally:
            server.kill()


def install_aiozk(directory: Path) -> None:
    python_environment(directory, "pytest-asyncio")
    download = ["download", "--no-deps", "--no-binary=aiozk", f"--dest={directory}", AIOZK]
    install_step(directory / "venv/bin/pip", *download)
    with tarfile.open(next(directory.glob("aiozk-*.tar.gz"))) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # since Python 3.11.4
        archive.extractall(directory)


def run_aiozk(directory: Path, work: Path, side: Side, selection: Selection) -> Results:
    source = next(path for path in directory.glob("aiozk-*") if path.is_dir())
    tests = selection.pytest_arguments("test_client.py or test_transaction.py or test_counter.py")
    arguments = ["-o", "addopts=", *tests, str(source / "aiozk/test")]
    with standalone(side, work) as port:
        return run_pytest(directory, work, arguments, ZK_HOST="127.0.0.1", ZK_PORT=str(port))


def install_tooz(directory: Path) -> None:
    python_environment(directory, TOOZ, "fixtures", "testtools")


def run_tooz(directory: Path, work: Path, side: Side, selection: Selection) -> Results:
    modules = ["tooz.tests.test_coordination", "tooz.tests.test_partitioner"]
    tests = selection.pytest_arguments("create_group or join_group or capabilities")
    with standalone(side, work) as port:
        url = f"kazoo://127.0.0.1:{port}?timeout=5"
        return run_pytest(directory, work, [*tests, "--pyargs", *modules], TOOZ_TEST_URL=url)


def install_go_client(directory: Path) -> None:
    if not GO_CLIENT.is_dir():
        raise Unavailable("Debian: apt-get install golang-go golang-github-samuel-go-zookeeper-dev")
    source = shutil.copytree(GO_CLIENT, directory / "zk", dirs_exist_ok=True)
    helper = source / "server_help.go"
    text = helper.read_text().replace("cluster.waitForStart(10, time.Second)", "serving(cluster)")
    helper.write_text(text + GO_SERVING)
    variables = {**os.environ, "GO111MODULE": "off", "CGO_ENABLED": "0"}
    install_step("go", "test", "-c", "-vet=off", "-o", "../tests", cwd=source, env=variables)


def run_go_client(directory: Path, work: Path, side: Side, selection: Selection) -> Results:
    # The tests start each server as `java -jar JAR server zoo.cfg`.
    java = work / "java"
    java.write_text(f'#!/bin/sh\nexec {shlex.join(server_command(side))} "$4"\n')
    java.chmod(0o755)
    jar = work / "contrib/fatjar/zookeeper-0-fatjar.jar"
    jar.parent.mkdir(parents=True)
    jar.touch()
    pattern = selection.go_pattern("^Test(Multi|ChildWatch|GetSetACL)$")
    variables = {"PATH": f"{work}:{os.environ['PATH']}", "ZOOKEEPER_PATH": str(work)}
    return run_go_tests(directory / "tests", work, pattern, **variables)


SUITES = [
    Suite("aiozk", install_aiozk, run_aiozk),
    Suite("tooz", install_tooz, run_tooz),
    Suite("go-zookeeper", install_go_client, run_go_client, patch=GO_SERVING),
]
