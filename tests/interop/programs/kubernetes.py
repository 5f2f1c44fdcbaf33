"""The real control plane of Kubernetes, on loopback."""

from __future__ import annotations

import json
import ssl
import subprocess
from contextlib import ExitStack, closing
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from tests.interop.agents import until
from tests.interop.programs.running import conda_forge, find, started
from tests.support.ports import free_port

SOURCE = conda_forge("kubernetes-server kubernetes-client")


class Kubernetes:
    """An API server, whose objects are in the etcd at `endpoints`."""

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

    def start_component(self, program: str, *flags: str) -> None:
        """Start the controller manager or the scheduler."""
        self.start(program, "--kubeconfig=kubeconfig", f"--secure-port={free_port()}", *flags)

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

    def request(self, method: str, path: str, body: Any = None) -> Any:
        """Call the API for the default namespace, much faster than `kubectl` starts."""
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": "Bearer token", "Content-Type": f"application/{kind}"}
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        with closing(HTTPSConnection("127.0.0.1", self.port, timeout=60, context=tls)) as server:
            text = None if body is None else json.dumps(body)
            server.request(method, f"/api/v1/namespaces/default/{path}", text, headers)
            response = server.getresponse()
            found = json.load(response)
        # The object has gone, or another has taken its name.
        if response.status in {404, 409} or "metadata.uid: Invalid" in found.get("message", ""):
            return None
        assert response.status < 300, found
        return found
