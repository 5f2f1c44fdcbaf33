"""Replay pages in a real browser: playing, stepping and seeking by mouse, keyboard and link."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal import Node
from shoal.runtime.visualise.scenarios import SCENARIOS, shoot
from shoal.testing import Cluster, faults
from shoal.visualise import page
from tests.support.browser import CHROMIUM, Browser, browser
from tests.support.failing_run import fail

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        CHROMIUM is None and not os.environ.get("SHOAL_REQUIRE_PEERS"),
        reason="needs the Debian package chromium",
    ),
    pytest.mark.real_time,
]

#: Whether something is drawn on the first canvas besides the background.
DRAWN = """(() => {
    const canvas = document.querySelector("#stages canvas");
    const {data} = canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height);
    return data.some((value, i) => i % 4 === 3 && value > 0);
})()"""

#: Resolves once the replay has advanced.
LATER = """new Promise(done => {
    const look = () => time > 0 ? done() : setTimeout(look, 10);
    look();
})"""


@pytest.fixture(scope="module")
def chromium() -> Iterator[Browser]:
    with browser() as made:
        yield made


@pytest.fixture(scope="module")
def election(tmp_path_factory: pytest.TempPathFactory) -> str:
    path = tmp_path_factory.mktemp("pages") / "election.html"
    path.write_text(page([shoot("election"), shoot("probe")]))
    return path.as_uri()


def says(chromium: Browser) -> str:
    text: str = chromium.ask("document.getElementById('says').textContent")
    return text


def moment(chromium: Browser) -> float:
    value: str = chromium.ask("document.getElementById('time').value")
    return float(value)


def test_every_scenario_plays_to_its_end(chromium: Browser, tmp_path: Path) -> None:
    path = tmp_path / "all.html"
    path.write_text(page([shoot(name) for name in SCENARIOS]))
    chromium.open(path.as_uri())

    for number in range(len(SCENARIOS)):
        chromium.ask(f"open({number}); go(end / 2)")
        assert chromium.ask(DRAWN)
        chromium.ask("go(end)")
        assert says(chromium)
    assert chromium.errors == []


def test_arrow_keys_step_through_the_replay(chromium: Browser, election: str) -> None:
    chromium.open(election)
    chromium.press("Home")
    first = moment(chromium)
    for _ in range(12):
        chromium.press("ArrowRight")
    later, said = moment(chromium), says(chromium)
    chromium.press("ArrowRight")
    chromium.press("ArrowLeft")

    assert first < later
    assert (moment(chromium), says(chromium)) == (later, said)
    chromium.press("End")
    assert moment(chromium) == chromium.ask("end")


def test_steps_leave_out_nothing_that_happens_at_the_same_moment(
    chromium: Browser, election: str
) -> None:
    chromium.open(election)
    events: list[str] = chromium.ask("events.map(event => event.says)")
    moments = chromium.ask("new Set(events.map(event => event.time)).size")
    chromium.ask("go(events[20].time - 1e-6)")
    first = events.index(says(chromium))
    seen = []
    for _ in range(40):
        chromium.press("ArrowRight")
        seen.append(says(chromium))

    assert moments < len(events)
    assert seen == events[first + 1 : first + 41]


def test_the_smaller_side_of_a_partition_is_shown(chromium: Browser, tmp_path: Path) -> None:
    path = tmp_path / "partition.html"
    path.write_text(page([shoot("partition")]))
    chromium.open(f"{path.as_uri()}#t=4")
    isolated = "worlds[0].names.filter(name => worlds[0].isolated(name)).length"

    assert chromium.ask(isolated) == 2
    chromium.press("End")
    assert chromium.ask(isolated) == 0


def test_space_plays_and_pauses(chromium: Browser, election: str) -> None:
    chromium.open(election)
    chromium.press(" ")
    chromium.ask(LATER)
    assert chromium.ask("playing")
    chromium.press(" ")

    assert not chromium.ask("playing")


def test_a_link_names_scenario_seed_and_time(chromium: Browser, election: str) -> None:
    chromium.open(f"{election}#scenario=probe&seed=1&t=2.5")

    assert chromium.ask("film.name") == "probe"
    assert moment(chromium) == 2.5
    assert chromium.ask("document.getElementById('link').hash") == "#scenario=probe&seed=1&t=2.500"
    chromium.open(f"{election}#scenario=read&seed=4")
    about = chromium.ask("document.getElementById('about').textContent")
    assert about.endswith("shoal visualise read --seed 4")
    chromium.open(f"{election}#scenario=probe&seed=1&nodes=50")
    about = chromium.ask("document.getElementById('about').textContent")
    assert about.endswith("shoal visualise probe --seed 1 --nodes 50")


def test_with_reduced_motion_it_goes_from_event_to_event(chromium: Browser, election: str) -> None:
    feature = {"name": "prefers-reduced-motion", "value": "reduce"}
    chromium.send("Emulation.setEmulatedMedia", features=[feature])
    try:
        chromium.open(election)
        chromium.ask("document.getElementById('speed').value = '5'; play(true)")
        chromium.ask(LATER)
        assert chromium.ask("events.some(event => event.time === time)")
    finally:
        chromium.send("Emulation.setEmulatedMedia", features=[])


def test_two_hundred_members_are_drawn(chromium: Browser, tmp_path: Path) -> None:
    path = tmp_path / "update.html"
    path.write_text(page([shoot("update", nodes=200)]))
    chromium.open(f"{path.as_uri()}#scenario=update&seed=1&t=1.5")

    assert chromium.ask("worlds[0].names.length") == 200
    assert chromium.ask("[...worlds[0].nodes.values()].filter(node => node.informed).length") > 20
    assert chromium.errors == []


def test_the_page_of_a_failure_opens_where_the_invariant_broke(
    chromium: Browser, tmp_path: Path
) -> None:
    path = tmp_path / "failure.html"
    with pytest.raises(AssertionError):
        fail(path)
    chromium.open(path.as_uri())

    assert chromium.ask("!document.getElementById('broken').hidden")
    assert "its snapshot omits" in chromium.ask("document.getElementById('broken').textContent")
    chromium.press("Home")
    assert chromium.ask("document.getElementById('broken').hidden")


def test_the_page_of_a_failed_program_opens_at_the_failure(
    chromium: Browser, tmp_path: Path
) -> None:
    async def program(name: str, address: str, *others: str) -> None:
        async with Node(name, directory=name, bind=address, join=others, expect=3) as node:
            await node.put(name, b"")
            print("does the job")

    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=0.1)
        cluster.check_once("does the job")

    path = tmp_path / "failure.html"
    with pytest.raises(AssertionError, match="more than once"):
        faults(seeds=1, picture=path)(test)()

    chromium.open(path.as_uri())
    assert "more than once: does the job" in chromium.ask("document.body.innerText")
    assert "prints does the job" in chromium.ask("document.body.innerText")
    messages = "events.filter((event) => event.record.kind === 'message').length"
    assert chromium.ask(messages) == 0
    assert chromium.ask(f"document.getElementById('protocols').click(), {messages}") > 0
    assert chromium.ask(DRAWN)
    assert not chromium.errors
