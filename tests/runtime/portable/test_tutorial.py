"""The README's and the tutorial's programs and commands run as written."""

import re
import shutil
import sys
from contextlib import ExitStack
from itertools import dropwhile

import pytest

from tests.manual import blocks, page
from tests.runtime.portable.helpers import (
    ENVIRONMENT,
    Background,
    FreeAddresses,
    python,
    run,
    shoal_commands,
)
from tests.support.ports import free_port
from tests.support.source import ROOT
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

RUNTIME = "runtime/overview.md"


@pytest.mark.parametrize("path", ["../README.md", RUNTIME, "runtime/membership.md"])
def test_programs_print_the_output_shown(path, tmp_path):
    examples = re.findall(
        r"```python\n((?:(?!```).)*)```\n\n```text\n(.*?)```", page(path), re.DOTALL
    )
    assert examples
    for program, shown in examples:
        source = program.replace('directory="data"', 'directory="data", bind="127.0.0.1:0"')

        done = run([sys.executable, "-c", FreeAddresses()(source)], tmp_path)

        assert (done.returncode, done.stderr, done.stdout) == (0, "", shown)


def test_the_cluster_survives_its_leader(tmp_path):
    free = FreeAddresses()
    *serve, get, members = (free(line).split() for line in shoal_commands(RUNTIME))
    *_, client = map(free, blocks(RUNTIME, "python"))
    commands = {words[words.index("--name") + 1]: words for words in serve}
    with ExitStack() as stack:

        def start(name):
            return stack.enter_context(Background(tmp_path, "-m", "shoal", *commands[name]))

        servers = {name: start(name) for name in commands}
        for server in servers.values():
            server.wait_for("the store is ready")
        first = python(tmp_path, "-c", client).split()
        assert first[:3] == ["run", "1", "leader"]
        assert python(tmp_path, "-m", "shoal", *get).strip() == "1"
        assert "n3" in python(tmp_path, "-m", "shoal", *members)

        servers[first[3]].kill()
        second = python(tmp_path, "-c", client).split()

        assert second[:3] == ["run", "2", "leader"]
        assert second[3] in servers.keys() - {first[3]}
        start(first[3]).wait_for("the store is ready")


def test_another_cron_continues_the_count(tmp_path):
    shutil.copy(ROOT / "examples/runtime/cron.py", tmp_path)
    lines = re.findall(r"^\$ python (.*)$", page(RUNTIME), re.MULTILINE)

    def runs(*processes):
        return [int(n) for each in processes for n in re.findall(r"does run (\d+),", each.output())]

    with ExitStack() as stack:
        crons = [
            stack.enter_context(Background(tmp_path, *line.split()))
            for line in map(FreeAddresses(), lines)
        ]
        wait_until(lambda: len(runs(*crons)) >= 2)
        leader = max(crons, key=lambda each: max(runs(each), default=0))
        leader.kill()

        wait_until(lambda: max(runs(*crons)) > max(runs(leader)))

    assert len(set(runs(*crons))) == len(runs(*crons))


def test_the_toolkits_service_runs_alone_and_recovers_in_three_processes(tmp_path, monkeypatch):
    application, alone, _, serve, client = blocks("tutorial/toolkit.md", "python")
    shown = blocks("tutorial/toolkit.md", "text")
    (tmp_path / "booking.py").write_text(application)
    monkeypatch.setitem(ENVIRONMENT, "KEY", "5e" * 32)
    commands = re.findall(r"`python serve\.py (\w \d+)`", page("tutorial/toolkit.md"))

    assert python(tmp_path, "-c", alone) == shown[0]
    for expected in shown[1], shown[1].replace("reserved", "taken"):
        ports = {f"{first}00{last}": str(free_port()) for first in "78" for last in "123"}
        server, caller, *arguments = (
            re.sub(r"[78]00\d", lambda found, ports=ports: ports[found[0]], text)
            for text in (serve, client, *commands)
        )
        with ExitStack() as stack:
            servers = [Background(tmp_path, "-c", server, *each.split()) for each in arguments]
            for process in [*map(stack.enter_context, servers)]:
                process.wait_for("caught up")
            assert python(tmp_path, "-c", caller) == expected


def test_the_driver_on_udp_serves_and_recovers(tmp_path):
    serve, client = (each for each in blocks("how-to/driver.md", "python") if "udp" in each)
    shown = blocks("how-to/driver.md", "text")[0]
    serve = serve.replace("while True:", "print('listening', flush=True)\nwhile True:")
    (tmp_path / "booking.py").write_text(blocks("tutorial/toolkit.md", "python")[0])

    for expected in shown, shown.replace("reserved", "taken"):
        # Each run has new ports, because Wine can leak the socket of a killed process.
        ports = {id_: free_port() for id_ in (7001, 7002, 7003)}
        server, caller = (
            re.sub(r'(?<="127.0.0.1", )(int\(\w+\)|port)', rf"{ports}[\1]", text)
            for text in (serve, client)
        )
        with ExitStack() as stack:
            for id_ in map(str, ports):
                process = stack.enter_context(Background(tmp_path, "-c", server, id_))
                process.wait_for("listening")
            assert python(tmp_path, "-c", caller) == expected
            process.wait_for(r"leader: 700\d")


@pytest.mark.parametrize("is_correct", [False, True])
@pytest.mark.parametrize(
    ("path", "module", "right", "wrong"),
    [
        ("../README.md", "total", "= int(data)", "+= int(data)"),
        (
            "tutorial/toolkit.md",
            "booking",
            "json.loads(data)",
            "dict.fromkeys(json.loads(data), 60)",
        ),
    ],
)
def test_the_property_test_gives_the_right_verdict(
    path, module, right, wrong, is_correct, tmp_path
):
    pytest.importorskip("hypothesis")
    program, *rest = dropwhile(lambda text: "def apply" not in text, blocks(path, "python"))
    (tmp_path / f"{module}.py").write_text(program if is_correct else program.replace(right, wrong))
    (tmp_path / "test_it.py").write_text(next(text for text in rest if "@given" in text))

    done = run([sys.executable, "-m", "pytest", "-x", "--hypothesis-seed=1"], tmp_path)

    assert done.returncode == (0 if is_correct else 1), done.stdout
    assert (" passed" if is_correct else "InvariantBroken") in done.stdout, done.stdout
