"""Stands in for a node: runs the pods of a real API server as processes, and probes them.

An image is a folder, which takes the place of `/app`. Each volume claim is a folder, and each pod
has a new loopback address, which takes the place of `0.0.0.0`. `kubectl` is the real one, apart
from `exec`. Neither users nor resources are limited.
"""

import json
import os
import shlex
import signal
import subprocess
import threading
import time
from base64 import b64decode
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection, HTTPException
from itertools import count

from tests.support.reports import free_network, with_host_names

KUBECTL = """#!/bin/sh
[ "$1" = exec ] || exec {kubectl} --kubeconfig {kubeconfig} "$@"
shift
if [ "$1" = -i ]; then shift; else exec </dev/null; fi
pod=${{1#pod/}}
shift 2
exec sh {folder}/"$pod.exec" "$@"
"""


def replace(file, text):
    (new := file.with_name(f"{file.name}.new")).write_text(text)
    new.replace(file)


class Pod:
    """The only container of a pod. `run` ends with the pod."""

    def __init__(self, node, pod, ip):
        self.node, self.ip, self.spec = node, ip, pod["spec"]
        self.name, self.uid, self.labels = map(pod["metadata"].get, ("name", "uid", "labels"))
        (self.container,) = self.spec["containers"]
        self.is_ready, self.is_deleted = False, threading.Event()

    def run(self):
        binding = {"metadata": {"name": self.name, "uid": self.uid}, "target": {"name": "node"}}
        if self.node.request("POST", f"pods/{self.name}/binding", binding):
            while not (paths := self._mount()) and not self.is_deleted.wait(0.1):
                pass
            if paths:
                self._run_container(paths)
        if self.uid in self.node.dead:
            return
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
        self.node.request("DELETE", f"pods/{self.name}", options)

    def _mount(self):
        """Return the folder for each path in the container, or None while a claim is missing."""
        paths = {"/app": self.node.images[self.container["image"]]}
        for mount in self.container["volumeMounts"]:
            (volume,) = (each for each in self.spec["volumes"] if each["name"] == mount["name"])
            if "secret" in volume:
                found = self.node.request("GET", f"secrets/{volume['secret']['secretName']}")
            else:
                name = volume["persistentVolumeClaim"]["claimName"]
                found = self.node.request("GET", f"persistentvolumeclaims/{name}")
                if not found or "deletionTimestamp" in found["metadata"]:
                    return None
            paths[mount["mountPath"]] = folder = self.node.folder / found["metadata"]["uid"]
            folder.mkdir(exist_ok=True)
            with self.node.lock:
                for name, data in found.get("data", {}).items():
                    replace(folder / name, b64decode(data).decode())
        return paths

    def _run_container(self, paths):
        def outside(text):
            for inner, outer in (paths | {"0.0.0.0": self.ip}).items():
                text = text.replace(inner, str(outer))
            return text

        fields = {"metadata.name": self.name, "status.podIP": self.ip}
        own = {
            each["name"]: fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
            if "valueFrom" in each
            else outside(each.get("value", ""))
            for each in self.container["env"]
        }
        directory = outside(self.container["workingDir"])
        command = [outside(word) for word in self.container["command"] + self.container["args"]]
        environment = with_host_names(self.node.folder / f"{self.name}.hosts") | own
        entry = self.node.folder / f"{self.name}.exec"
        variables = shlex.join(f"{name}={value}" for name, value in own.items())
        replace(entry, f'cd {directory} && exec env {variables} "$@"')
        while not self.is_deleted.is_set():
            with (self.node.folder / f"{self.name}.log").open("ab") as log:
                process = subprocess.Popen(
                    command, cwd=directory, env=environment, stderr=log, process_group=0
                )
            try:
                self._probe_until_the_end(process)
                process.terminate()
                code = process.wait(self.spec["terminationGracePeriodSeconds"])
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()
            if not self.is_deleted.is_set():
                self.node.failures.append(f"{self.name} had to be restarted; status {code}")
                self.is_deleted.wait(1)
        entry.unlink()

    def _probe_until_the_end(self, process):
        due, failures = {"startupProbe": 0}, {}
        self._report(is_ready=False)
        while process.poll() is None and not self.is_deleted.wait(0.05):
            for kind in [kind for kind in due if due[kind] <= time.monotonic()]:
                probe = self.container[kind]
                due[kind] = time.monotonic() + probe["periodSeconds"]
                failures[kind] = 0 if self._passes(probe) else failures.get(kind, 0) + 1
                has_failed = failures[kind] >= probe["failureThreshold"]
                if kind == "readinessProbe":
                    self._report(is_ready=not failures[kind] or (self.is_ready and not has_failed))
                elif has_failed:
                    return
                elif kind == "startupProbe" and not failures[kind]:
                    due = {"readinessProbe": 0, "livenessProbe": 0}

    def port(self, name):
        ports = {each["name"]: each["containerPort"] for each in self.container["ports"]}
        return ports.get(name, name)

    def _passes(self, probe):
        request = probe["httpGet"]
        server = HTTPConnection(self.ip, self.port(request["port"]), probe["timeoutSeconds"])
        with suppress(OSError, HTTPException), closing(server):
            server.request("GET", request["path"])
            with server.getresponse() as response:
                return response.status == 200
        return False

    def _report(self, *, is_ready):
        self.is_ready = is_ready
        ready = {"type": "Ready", "status": str(is_ready)}
        status = {"phase": "Running", "conditions": [ready]}
        patch = {"metadata": {"uid": self.uid}, "status": status}
        self.node.request("PATCH", f"pods/{self.name}/status", patch)


class Node(ExitStack):
    """Runs every pod of the default namespace.

    Attributes:
        images: The folder of each image.
        apart: The names of pods that find each other, but not the rest, and are not found by them.
        dead: The UIDs of pods whose end is never reported, as on a dead node.
        failures: A line for each container that has ended or failed a probe.
    """

    def __init__(self, kubernetes, folder):
        super().__init__()
        self.request, self.folder, self.lock = kubernetes.request, folder, threading.Lock()
        self.images, self.apart, self.failures, self.pods, self.services = {}, set(), [], [], []
        self.dead = set()
        (folder / "bin").mkdir(parents=True)
        kubeconfig = kubernetes.directory / "kubeconfig"
        script = KUBECTL.format(kubectl=kubernetes.kubectl, kubeconfig=kubeconfig, folder=folder)
        (folder / "bin/kubectl").write_text(script)
        (folder / "bin/kubectl").chmod(0o755)
        self._threads, self._stopping = ThreadPoolExecutor(32), threading.Event()
        self._results = [self._threads.submit(self._run)]
        self.callback(self._stop)

    def _stop(self):
        self._stopping.set()
        self._threads.shutdown()
        for result in self._results:
            result.result()

    def _run(self):
        known, network, numbers = {}, free_network(), count(2)
        try:
            while not self._stopping.wait(0.2):
                listed = {it["metadata"]["uid"]: it for it in self.request("GET", "pods")["items"]}
                new = [
                    Pod(self, listed[uid], f"{network}.{next(numbers)}")
                    for uid in listed.keys() - known.keys()
                ]
                known |= {pod.uid: pod for pod in new}
                for uid, pod in known.items():
                    if uid not in listed or "deletionTimestamp" in listed[uid]["metadata"]:
                        pod.is_deleted.set()
                self.pods = [known[uid] for uid in listed]
                self.services = self.request("GET", "services")["items"]
                self._publish_names()
                self._results += [self._threads.submit(pod.run) for pod in new]
        finally:
            for pod in known.values():
                pod.is_deleted.set()

    def _publish_names(self):
        for pod in self.pods:
            side = [it for it in self.pods if (it.name in self.apart) == (pod.name in self.apart)]
            names = {
                name: [each.ip for each in self.endpoints(name) if each in side]
                for service in self.services
                if service["spec"]["clusterIP"] == "None" and (name := service["metadata"]["name"])
            }
            replace(self.folder / f"{pod.name}.hosts", json.dumps(names))

    def service(self, name):
        (spec,) = (each["spec"] for each in self.services if each["metadata"]["name"] == name)
        return spec

    def endpoints(self, name):
        """Return the pods that a Service reaches."""
        spec = self.service(name)
        has_all = spec.get("publishNotReadyAddresses")
        return [
            pod
            for pod in self.pods
            if spec["selector"].items() <= pod.labels.items()
            if has_all or (pod.is_ready and not pod.is_deleted.is_set())
        ]

    def logs(self):
        """Return the output of all pods that have had each name."""
        return {file.stem: file.read_text() for file in sorted(self.folder.glob("*.log"))}
