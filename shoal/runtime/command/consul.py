"""`shoal consul`: a Consul-compatible agent, and client commands modelled on Consul's CLI."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.errors import CannotStart
from shoal.runtime.servers.consul.command.main import run


def main(arguments: Sequence[str], program: str) -> int:
    """Run a subcommand of `shoal consul`; return its exit code."""
    try:
        return run(arguments, program)
    except ModuleNotFoundError as missing:  # each command imports its modules when it runs
        if (missing.name or "shoal").startswith("shoal"):
            raise
        raise CannotStart(
            f"the module {missing.name} is missing: install Shoal with the extra 'consul' (in a "
            "checkout: pip install '.[consul]')"
        ) from missing
