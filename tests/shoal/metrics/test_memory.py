"""The memory limit comes from the process's control groups, or else from the machine."""

import pytest

from shoal.metrics.memory import memory_limit


@pytest.mark.parametrize(
    ("groups", "files"),
    [
        ("0::/", {"memory.max": "5000\n"}),
        ("0::/a/b.service", {"a/b.service/memory.max": "max\n", "a/memory.max": "5000\n"}),
        ("0::/a", {"a/memory.max": "5000\n", "memory.max": "6000\n"}),
        ("5:cpu:/x\n4:memory:/docker/1", {"memory/memory.limit_in_bytes": "5000\n"}),
    ],
)
def test_the_lowest_limit_applies(tmp_path, groups, files):
    files = {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in (files | {"proc/self/cgroup": groups}).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    assert memory_limit(tmp_path) == 5000


def test_without_control_groups_the_machine_is_the_limit(tmp_path):
    assert memory_limit(tmp_path) > 100 << 20
