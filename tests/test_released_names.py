"""Modules that moved can still be imported under their released names, as the same objects."""

import subprocess
import sys
from importlib import import_module
from os import environ
from pathlib import Path

import pytest

from shoal.compat import aliases

ROOT = Path(__file__).resolve().parent.parent

MOVED = {
    f"memberlist.{name}": f"memberlist.wire.{name}"
    for name in ("codec", "dialect", "lzw", "messages", "packet", "security", "streams")
} | {
    "kvstore.dialects.consul_messages": "kvstore.dialects.consul.messages",
    "kvstore.dialects.etcd_messages": "kvstore.dialects.etcd.messages",
    "kvstore.dialects.zookeeper_values": "kvstore.dialects.zookeeper.values",
    "examples.drivers.asyncio_driver": "shoal.drivers.asyncio_driver",
    "examples.replicated.machine": "shoal.node.state.replicated_store",
    "examples.serf.agent": "shoal.serf.agent",
    "shoal.drivers.many_groups": "shoal.compat.many_groups",
    "shoal.node.wire.authority": "shoal.net.authority",
    "shoal.node.wire.certificates": "shoal.net.certificates",
    "shoal.node.wire.tls": "shoal.net.tls",
}


@pytest.mark.parametrize(("old", "new"), MOVED.items(), ids=MOVED)
def test_a_moved_module_is_one_module_under_both_names(old: str, new: str) -> None:
    assert import_module(old) is import_module(new)


@pytest.mark.slow
def test_programs_in_a_checkout_find_the_examples_without_an_installation(
    tmp_path: Path,
) -> None:
    program = "from examples.replicated.machine import ReplicatedStore as R; print(R.__name__)"
    environment = {**environ, "PYTHONPATH": str(ROOT)}

    done = subprocess.run(
        [sys.executable, "-c", program],
        check=False,
        cwd=tmp_path,
        env=environment,
        capture_output=True,
        text=True,
    )

    assert done.stdout == "ReplicatedStore\n", done.stderr


@pytest.mark.parametrize("old", aliases.MODULES)
def test_every_alias_can_be_imported(old):
    assert [name for name in vars(import_module(old)) if not name.startswith("_")]


def test_a_renamed_function_is_found_under_its_old_name():
    assert import_module("shoal.text").place(("::1", 1)) == "[::1]:1"
