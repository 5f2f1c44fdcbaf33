"""Kubernetes stores its objects in three `shoal etcd` servers, whose leader is killed."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.interop.agents import until
from tests.interop.programs.kubernetes import SOURCE, Kubernetes
from tests.interop.programs.running import find
from tests.runtime.etcd.processes import Cluster

pytestmark = pytest.mark.interop

MANIFEST = Path(__file__).parents[3] / "examples" / "runtime" / "production" / "statefulset.yaml"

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
        kubernetes.start_component("kube-controller-manager")
        kubernetes.start_component("kube-scheduler")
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
