"""The Prometheus text format, and the metrics of members and nodes."""

from __future__ import annotations

import asyncio
import re
import subprocess
import sys
from math import inf, nan
from pathlib import Path

import pytest

import shoal
import shoal.sync
from shoal.metrics import Distribution, Recorder, Sample, counter, gauge, render, serve
from shoal.metrics.families import Family
from tests.support.metrics import read
from tests.support.nodes import node, play
from tests.support.ports import free_port

pytestmark = pytest.mark.real_time


def test_texts_are_escaped_and_names_have_only_allowed_characters() -> None:
    odd = Family("a.b-c", "gauge", 'a "help"\nin two\\lines', [Sample(1, (("x", 'q"\\\n'),))])

    assert render([odd]) == (
        '# HELP a_b_c a "help"\\nin two\\\\lines\n# TYPE a_b_c gauge\na_b_c{x="q\\"\\\\\\n"} 1\n'
    )


def test_numbers_are_written_as_prometheus_reads_them() -> None:
    values = {"a": inf, "b": -inf, "c": nan, "d": 0.1, "e": 10**20}

    lines = render([counter("n", "N.", values, "l")]).splitlines()[2:]

    assert [line.split()[1] for line in lines] == ["+Inf", "-Inf", "NaN", "0.1", str(10**20)]


def test_a_histogram_counts_all_values_up_to_each_bound() -> None:
    times = Distribution(bounds=(0.1, 1.0))
    for value in (0.05, 0.1, 0.5, 7.0):
        times.observe(value)

    assert [*times.histogram()] == [
        Sample(2, (("le", "0.1"),), "_bucket"),
        Sample(3, (("le", "1"),), "_bucket"),
        Sample(4, (("le", "+Inf"),), "_bucket"),
        Sample(7.65, (), "_sum"),
        Sample(4, (), "_count"),
    ]


def test_quantiles_cover_the_last_minute() -> None:
    now = 0.0
    recorder = Recorder({}, {"t": "Times."}, clock=lambda: now)
    recorder.observe("t", 1000.0)
    now = 61.0
    for value in range(1, 101):
        recorder.observe("t", float(value))

    assert read(render(recorder.families())) == {
        't{quantile="0.5"}': 50.0,
        't{quantile="0.9"}': 90.0,
        't{quantile="0.99"}': 99.0,
        "t_sum": 6050.0,
        "t_count": 101.0,
    }


@pytest.mark.slow
def test_node_metrics_cover_members_leader_and_disk_latency(tmp_path: Path) -> None:
    async def story() -> None:
        async with node("n1", tmp_path) as one, node("m1", join=[f"127.0.0.1:{one.address[1]}"]):
            await one.wait_for(2)
            await one.put("a", b"1")
            seen = read(one.metrics())

            assert seen['shoal_members{state="alive"}'] == 2
            assert seen['shoal_members{state="failed"}'] == 0
            assert seen["shoal_store_leads"] == seen["shoal_store_has_leader"] == 1
            assert seen["shoal_store_keys"] == 1
            assert one.machine.store is not None
            assert seen["shoal_store_applied_index"] == one.machine.store.raft.applied_index
            assert seen["shoal_store_elections_won_total"] == 1
            assert seen["shoal_store_election_seconds_count"] == 1
            assert seen["shoal_store_commit_seconds_count"] >= 1
            assert 0 < seen["shoal_store_sync_seconds_sum"] < 10
            assert {f'shoal_queue_length{{queue="{name}"}}' for name in ("event", "query")} < {
                *seen
            }

    play(story)


def test_metrics_are_served_on_a_dedicated_port() -> None:
    async def ask(port: int, request: bytes) -> list[bytes]:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(request)
        answer = await reader.read()
        writer.close()
        return answer.split(b"\r\n")

    async def story() -> None:
        server = await serve(lambda: render([gauge("a", "A.", 1)]), "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]

        found = await ask(port, b"GET /metrics?x=1 HTTP/1.1\r\nHost: a\r\n\r\n")
        assert (found[0], found[-1][-5:]) == (b"HTTP/1.1 200 OK", b"\na 1\n")
        assert (await ask(port, b"GET / HTTP/1.0\r\n\r\n"))[0].endswith(b"404 Not Found")
        assert (await ask(port, b"PUT /metrics HTTP/1.0\r\n\r\n"))[0].startswith(b"HTTP/1.1 405")
        assert await ask(port, b"x" * 20_000) == [b""]
        server.close()

    play(story)


@pytest.mark.slow
def test_the_metrics_page_is_accurate(tmp_path: Path) -> None:
    page = (Path(__file__).parents[3] / "docs/runtime/monitoring.md").read_text()
    found = re.search(r"```python\n(.*?)```\n\n```text\n(.*?)```", page, re.DOTALL)
    assert found is not None
    program = (
        found[1].replace("9102", str(free_port())).replace('"data"', '"data", bind="127.0.0.1:0"')
    )

    done = subprocess.run(
        [sys.executable, "-c", program.replace("9102", str(free_port()))],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=True,
    )

    assert done.stdout == found[2]


def test_the_page_names_only_metrics_that_exist(tmp_path: Path) -> None:
    page = (Path(__file__).parents[3] / "docs/runtime/monitoring.md").read_text()
    named = set(re.findall(r"`(shoal_\w+)`", page.partition("## Members and nodes")[2]))
    # Some appear only on a leader, or with certificates, replicated objects, holds or jobs.
    source = "".join(path.read_text("utf-8") for path in Path(shoal.__file__).parent.rglob("*.py"))

    with shoal.sync.Node("n1", bind="127.0.0.1:0", directory=tmp_path) as one:
        exported = re.findall(r"^# TYPE (\w+)", one.metrics(), re.MULTILINE)

    assert named
    assert named <= {*exported, *re.findall(r'"(shoal_\w+)"', source)}


def test_a_blocking_node_has_the_same_metrics(tmp_path: Path) -> None:
    with shoal.sync.Node("n1", bind="127.0.0.1:0", directory=tmp_path) as blocking:
        blocking.put("a", b"1")

        assert read(blocking.metrics())["shoal_store_keys"] == 1


def test_the_readiness_endpoint_reports_what_is_missing() -> None:
    async def story() -> None:
        waits = ["copies the store"]
        server = await serve(lambda: "", "127.0.0.1", 0, missing=lambda: "".join(waits))
        port = server.sockets[0].getsockname()[1]

        async def ask() -> tuple[bytes, bytes]:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"GET /ready HTTP/1.1\r\n\r\n")
            answer = await reader.read()
            writer.close()
            return answer.split()[1], answer.split(b"\r\n\r\n")[1]

        assert await ask() == (b"503", b"copies the store\n")
        waits.clear()
        assert await ask() == (b"200", b"ready\n")
        server.close()

    asyncio.run(story())


def test_a_boolean_is_rendered_as_a_number():
    page = render([gauge("up", "Up.", True), gauge("on", "On.", {"a": False}, "name")])

    assert page.splitlines()[2::3] == ["up 1", 'on{name="a"} 0']


def test_a_scaled_distribution_is_a_copy_in_another_unit():
    seconds = Distribution((), lambda: 0.0)
    seconds.observe(2.0)

    scaled = seconds.scaled(1000)

    assert (scaled.count, scaled.sum, seconds.sum) == (1, 2000, 2)
    assert [value for _, value in scaled._recent] == [2000]
