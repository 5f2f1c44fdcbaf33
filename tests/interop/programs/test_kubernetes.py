"""Kubernetes stores its objects in three `shoal etcd` servers, whose leader is killed."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from tests.interop.agents import until
from tests.interop.programs.running import conda_forge, find, started
from tests.runtime.etcd.processes import Cluster
from tests.support.ports import free_port

pytestmark = pytest.mark.interop

SOURCE = conda_forge("kubernetes-server kubernetes-client")

MANIFEST = Path(__file__).parents[3] / "examples" / "production" / "statefulset.yaml"

#: The node for its pods; nothing checks that the node exists.
NODE = {
    "apiVersion": "v1",
    "kind": "Node",
    "metadata": {"name": "imagined"},
    "status": {"allocatable": {"pods": "10", "cpu": "8", "memory": "8Gi"}},
}

DEPLOYMENT = {
    "apiVersion": "apps/v1",
    "kind": "Deployment",
    "metadata": {"name": "web"},
    "spec": {
        "replicas": 3,
        "selector": {"matchLabels": {"app": "web"}},
        "template": {
            "metadata": {"labels": {"app": "web"}},
            "spec": {
                "tolerations": [{"operator": "Exists"}],
                "containers": [{"name": "web", "image": "none"}],
            },
        },
    },
}


class Kubernetes:
    """An API server, a controller manager and a scheduler."""

    def __init__(self, directory: Path, endpoints: str, stack: ExitStack) -> None:
        self.directory, self.stack = directory, stack
        self.kubectl = find("kubectl", SOURCE)
        self.port = free_port()
        key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
        form, plain = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        secret = key.private_bytes(serialization.Encoding.PEM, form, plain)
        (directory / "accounts.key").write_bytes(secret)
        (directory / "tokens.csv").write_text("token,admin,admin,system:masters\n")
        server = {
            "server": f"https://127.0.0.1:{self.port}",
            "insecure-skip-tls-verify": True,
        }
        configuration = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "ours", "cluster": server}],
            "users": [{"name": "admin", "user": {"token": "token"}}],
            "contexts": [{"name": "ours", "context": {"cluster": "ours", "user": "admin"}}],
            "current-context": "ours",
        }
        (directory / "kubeconfig").write_text(json.dumps(configuration))
        self.start(
            "kube-apiserver",
            f"--etcd-servers={','.join(f'http://{each}' for each in endpoints.split(','))}",
            "--advertise-address=127.0.0.1",
            f"--secure-port={self.port}",
            "--service-account-issuer=https://kubernetes.default.svc",
            "--service-account-signing-key-file=accounts.key",
            "--service-account-key-file=accounts.key",
            "--token-auth-file=tokens.csv",
            "--service-cluster-ip-range=10.0.0.0/24",
            "--authorization-mode=RBAC",
        )
        until(lambda: self.run("get", "--raw", "/readyz").returncode == 0)
        for program in ("kube-controller-manager", "kube-scheduler"):
            self.start(program, "--kubeconfig=kubeconfig", f"--secure-port={free_port()}")

    def start(self, program: str, *flags: str) -> None:
        command = [find(program, SOURCE), *flags]
        command += ["--bind-address=127.0.0.1", f"--cert-dir={program}"]
        self.stack.enter_context(started(command, self.directory))

    def run(self, *words: str, body: Any = None) -> subprocess.CompletedProcess[str]:
        line = [self.kubectl, "--kubeconfig", str(self.directory / "kubeconfig"), *words]
        text = None if body is None else json.dumps(body)
        return subprocess.run(line, input=text, capture_output=True, text=True, check=False)

    def create(self, body: Any) -> None:
        """Create an object; it may be there if the answer to an earlier attempt was lost."""

        def done() -> bool:
            found = self.run("create", "-f", "-", body=body)
            return found.returncode == 0 or "AlreadyExists" in found.stderr

        until(done)

    def names(self, kind: str, path: str = "{.metadata.name}") -> list[str]:
        """Return a field of all objects of a kind."""
        found = self.run("get", kind, "-o", f"jsonpath={{range .items[*]}}{path} {{end}}")
        return found.stdout.split()


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    find("kube-apiserver", SOURCE)
    cluster = Cluster(tmp_path)
    yield cluster
    cluster.close()


def test_a_deployment_gets_its_pods_while_the_leader_is_killed(
    cluster: Cluster, tmp_path: Path
) -> None:
    with ExitStack() as stack:
        kubernetes = Kubernetes(tmp_path, cluster.endpoints, stack)
        kubernetes.create(NODE)
        wanted = [f"object-{number}" for number in range(10)]
        for number, name in enumerate(wanted):
            if number == 5:
                cluster.processes[cluster.leader()].kill()
                kubernetes.create(DEPLOYMENT)
            kubernetes.create({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}})

        until(lambda: kubernetes.names("pods", "{.spec.nodeName}") == ["imagined"] * 3)

        maps = [name for name in kubernetes.names("configmaps") if name.startswith("object")]
        assert maps == wanted
        assert len(set(kubernetes.names("pods"))) == 3
        kubernetes.run("delete", "deployment", "web")
        until(lambda: kubernetes.names("replicasets") == [])

        # It takes our own manifest, too; here, as a start of all this takes half a minute.
        tried = kubernetes.run("apply", "--dry-run=server", "-f", str(MANIFEST))
        assert tried.returncode == 0, tried.stderr
