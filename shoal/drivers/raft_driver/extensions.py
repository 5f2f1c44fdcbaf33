"""Holds back the requests for an extension that the cluster has not activated.

The base would receive them. A command is sent only after this server has applied the activation,
so it follows that entry in the log. Versions never fall.
"""

from __future__ import annotations

import asyncio

from raft.statemachine import FailureCode
from raft.statemachine.extended import required_version
from shoal.drivers.raft_common.errors import RequestError
from shoal.drivers.raft_driver.runner import Runner


def is_active(runner: Runner, data: bytes) -> bool:
    """Return whether this server has applied the version that a command or a query requires."""
    version = required_version(runner.applier.application, data) if type(data) is bytes else 1
    return version == 1 or version <= runner.machine.control.version(runner.applier.name)


async def await_activation(runner: Runner, data: bytes) -> None:
    """Wait up to an election timeout, because a server is ready just before an activation."""
    config, now = runner.machine.raft.config, asyncio.get_running_loop().time
    deadline = now() + config.election_timeout
    while not is_active(runner, data):
        if runner.is_stopped:
            raise runner.stop_error()
        if now() >= deadline:
            runner.count_failure(FailureCode.VERSION_INACTIVE)
            raise RequestError(
                f"the extension needs version {required_version(runner.applier.application, data)},"
                " which is not active: deploy it on every server, and end any `hold_versions`",
                FailureCode.VERSION_INACTIVE,
            )
        await asyncio.sleep(config.heartbeat_interval / 2)
