"""`shoal etcd`: an etcd-compatible server."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.errors import CannotStart


def main(arguments: Sequence[str], program: str) -> int:
    try:
        from shoal.runtime.servers.etcd.command import run_command  # noqa: PLC0415 - needs the extra
    except ModuleNotFoundError as missing:
        if (missing.name or "shoal").startswith("shoal"):
            raise
        raise CannotStart(
            f"the module {missing.name} is missing: install Shoal with the extra 'etcd' (in a "
            "checkout: pip install '.[etcd]')"
        ) from missing
    return run_command(arguments, program)
