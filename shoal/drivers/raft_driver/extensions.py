"""`RaftDriver`'s side of `raft_common.extensions`."""

from __future__ import annotations

from raft.statemachine.extended import required_version
from shoal.drivers.raft_common.errors import RequestError
from shoal.drivers.raft_common.extensions import await_version
from shoal.drivers.raft_driver.runner import Runner


def is_active(runner: Runner, data: bytes) -> bool:
    """Return whether this server has applied the version that a command or a query requires."""
    version = required_version(runner.applier.application, data) if type(data) is bytes else 1
    return version == 1 or version <= runner.machine.control.version(runner.applier.name)


async def await_activation(runner: Runner, data: bytes) -> None:
    async def in_force() -> int:
        if runner.is_stopped:
            raise runner.stop_error()
        return runner.machine.control.version(runner.applier.name)

    version = required_version(runner.applier.application, data)
    try:
        await await_version(version, in_force, runner.machine.raft.config, "the cluster")
    except RequestError as error:
        runner.count_failure(error.code)
        raise
