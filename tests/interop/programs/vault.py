"""Starts and unseals Vault with the storage backend that a test chooses."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.interop.agents import until
from tests.interop.programs.running import (
    answers,
    ask,
    conda_forge,
    find,
    started,
    until_it_answers,
)
from tests.support.ports import free_port


@contextmanager
def vault(storage: str, folder: Path) -> Iterator[tuple[str, dict[str, str]]]:
    """Run Vault; yield its URL and the headers that authenticate as its root user."""
    program = find("vault", conda_forge("vault"))
    port, cluster = free_port(), free_port()
    url = f"http://127.0.0.1:{port}/v1"
    (folder / "vault.hcl").write_text(
        f"""
        storage {storage}
        listener "tcp" {{
          address = "127.0.0.1:{port}"
          cluster_address = "127.0.0.1:{cluster}"
          tls_disable = true
        }}
        api_addr = "http://127.0.0.1:{port}"
        cluster_addr = "https://127.0.0.1:{cluster}"
        disable_mlock = true
        """
    )
    with started([program, "server", "-config=vault.hcl"], folder) as process:
        until_it_answers(process, f"{url}/sys/seal-status")
        made = ask(f"{url}/sys/init", "PUT", {"secret_shares": 1, "secret_threshold": 1})
        ask(f"{url}/sys/unseal", "PUT", {"key": made["keys"][0]})
        headers = {"X-Vault-Token": made["root_token"]}
        until(lambda: answers(f"{url}/sys/health"))
        ask(f"{url}/sys/mounts/secret", "POST", {"type": "kv"}, headers)
        yield url, headers
