"""What the scenarios of `raft.testing` and `memberlist.testing` have in common."""

import pickle
import re
import sys
from itertools import pairwise
from pathlib import Path
from random import Random

import attrs
import pytest
from hypothesis import HealthCheck, Phase, assume, find, given, seed, settings
from hypothesis import strategies as st
from hypothesis.errors import Flaky

import memberlist.testing
import memberlist.testing.strategies as gossip
import raft.statemachine
import raft.testing
import raft.testing.strategies as consensus

ROOT = Path(__file__).parents[2]
both = pytest.mark.parametrize("s", [gossip, consensus], ids=["gossip", "raft"])


class Ticker:
    """Mixed into a node: adds a timer, and requests whose outcomes the caller chooses."""

    def prepare(self, birth):
        self.birth, self.ticks, self.events, self.asked_at = birth, [birth.now], [], []
        return self

    def ask(self, outcome, now):
        self.asked_at.append(now)
        number = len(self.asked_at)
        if outcome == "refuse":
            raise KeyError("refused")
        if outcome in ("maybe", "no"):
            self.events.append(raft.statemachine.RequestFailed(number, "lost", outcome == "maybe"))
        elif outcome != "hang":
            self.events.append(raft.statemachine.RequestCompleted(number, outcome))
        return number

    def tell(self, now):
        pass

    def poll(self):
        return self.events.pop(0) if self.events else super().poll()

    def next_timeout(self):
        return min(self.ticks[-1] + 0.1, super().next_timeout() or float("inf"))

    def handle_timeout(self, now):
        if now >= self.ticks[-1] + 0.1:
            self.ticks.append(now)
        super().handle_timeout(now)


class Member(Ticker, memberlist.Memberlist):
    pass


class Server(Ticker, raft.statemachine.InlineStateMachine):
    pass


def new_cluster(s):
    def member(birth):
        return Member(birth.name, None, rng=birth.rng, now=birth.now).prepare(birth)

    def server(birth):
        options = {"rng": birth.rng, "now": birth.now, "storage": birth.storage}
        return Server(raft.testing.Journal(), birth.name, **options).prepare(birth)

    if s is gossip:
        return memberlist.testing.Cluster(member, seed=1, by_name=True)
    return raft.testing.Cluster(server, seed=1)


def node(cluster, name):
    found = cluster.machines[name]
    return getattr(found, "machine", found)


def test_only_the_protocols_own_steps_differ():
    assert {*gossip.__all__} - {*consensus.__all__} == {"Join", "LoseDisk"}
    assert {*consensus.__all__} - {*gossip.__all__} == {
        *("Compact", "IsolateDuringTransfer", "Propose", "SendSnapshot", "SkipToDeadline"),
        *("Upgrade", "proposals"),
    }


@both
def test_the_shared_steps_take_effect_and_recover_ends_them(s):
    cluster = new_cluster(s)
    steps = [s.Start(clocks=(0.0, 500.0)), s.Redeploy("n3"), s.Partition(("n1", "n2"))]
    s.play([*steps, s.CrashSoon("n2", 2), s.Wait(3.0)], cluster, heals=False)

    assert cluster.clock("n2") == pytest.approx(cluster.now + 500)
    assert [node(cluster, name).birth.upgraded for name in ("n1", "n3")] == [False, True]
    assert "n2" not in cluster.machines
    assert not cluster.reaches("n1", "n3")

    s.play([s.CrashAll()], cluster, heals=False)
    assert not cluster.machines
    s.play([s.Recover(0.0), s.CrashSoon("n1", 5), s.Recover(3.0)], cluster, heals=False)
    assert sorted(cluster.machines) == cluster.names
    assert cluster.reaches("n1", "n3")


@both
def test_recover_awaits_delayed_packets(s):
    cluster = new_cluster(s)
    s.play([], cluster, heals=False)
    began = cluster.now

    s.play([s.Delay("n1", 3.0), s.Recover(0.0)], cluster, heals=False)

    assert cluster.now == pytest.approx(began + 3.0)


@both
@pytest.mark.parametrize("clocks", [(), (7.0,)])
def test_fast_forward_delays_timers_by_at_most_the_slack(s, clocks):
    cluster = new_cluster(s)
    s.play([s.Start(clocks)], cluster, heals=False)
    ticks = node(cluster, "n1").ticks
    del ticks[:-1]

    s.play([s.FastForward(8.0), s.Wait(1.0)], cluster, heals=False)

    gaps = [round(later - earlier, 6) for earlier, later in pairwise(ticks)]
    assert max(gaps) <= 0.1 + 0.4
    assert gaps.count(0.4) >= 15
    assert set(gaps[-10:]) == {0.1}


@both
def test_fast_forward_takes_another_slack(s):
    cluster = new_cluster(s)
    s.play([], cluster, heals=False)
    ticks = node(cluster, "n1").ticks
    del ticks[:-1]

    cluster.fast_forward(2.0, slack=0.25)

    assert max(later - earlier for earlier, later in pairwise(ticks)) <= 0.1 + 0.25
    assert ticks[4] - ticks[3] == pytest.approx(0.25)


@both
def test_responses_to_requests_from_outside_the_scenario_are_ignored(s):
    class Asks:
        def happen(self, cluster):
            for outcome in ("yes", "no"):
                cluster.call("n1", "ask", outcome)

    steps = [s.Call("n1", "ask", ("hang",)), s.Call("n1", "tell"), Asks()]

    history = s.play(steps, new_cluster(s), heals=False)

    assert [(each.returned, each.failure) for each in history] == [(None, None)] * 2


@both
def test_a_test_sees_how_each_call_ended(s):
    steps = [s.Call("n1", "ask", (each,)) for each in ("yes", "no", "maybe", "refuse", "hang")]
    steps += [s.Call("n2", "ask", ("hang",)), s.Crash("n2"), s.Call("n2", "ask", ("yes",))]

    history = s.play(steps, new_cluster(s), heals=False, refusals=[KeyError], include_refused=True)

    assert [
        (each.answer, each.failure and str(each.failure), each.indeterminate) for each in history
    ] == [
        ("yes", None, False),
        (None, "lost", False),
        (None, "lost", True),
        (None, "'refused'", False),
        (None, None, True),
        (None, "n2 crashed", True),
        (None, "n2 is crashed or paused", False),
    ]
    assert history[1].failure.cause.request == 2
    for line in (
        r"n1: ask\('yes'\) returned 'yes' at \d",
        r"n1: ask\('no'\) failed \(no effect\): lost",
        r"n1: ask\('maybe'\) failed \(indeterminate\): lost",
        r"n1: ask\('hang'\) got no response",
        r"Crash\(name='n2'\)\n.* n2 crashes",
    ):
        assert re.search(line, history.timeline)


def test_a_call_may_return_something_other_than_a_request_number():
    steps = [consensus.Call("leader", "propose_many", ([b"a", b"b"],))]

    (asked,) = history = consensus.play(steps, raft.testing.Cluster(seed=1), heals=False)

    assert asked.indeterminate
    assert re.search(r"propose_many\(.*\) was called", history.timeline)


@both
def test_a_long_timeline_keeps_the_faults_and_each_callers_first_and_last_calls(s):
    steps = [s.Crash("n3"), s.StartClient("n2", asks, ("a", "b"), pause=0.1)]
    steps += [s.StartClient("n1", asks, tuple(range(100))), s.Restart("n3")]

    timeline = s.play(steps, new_cluster(s), heals=False).timeline

    assert timeline.count(": ask(") == 60
    assert ("leads term" in timeline) == (s is consensus)
    expected = (
        *("n3 crashes", "[1] n2: ask('a')", "[1] n2: client asks pauses for 0.1 s"),
        *("[1] n2: ask('b')", "[2] n1: ask(0)", "... 42 omitted", "[2] n1: ask(99)", "Restart"),
    )
    assert re.search(".*".join(map(re.escape, expected)), timeline, re.DOTALL)


@attrs.frozen
class Order:
    item: object
    count: int = 1
    secret: str = attrs.field(default="", repr=False)


@both
def test_the_timeline_shows_a_clients_values_before_encoding_and_after_decoding(s):
    async def orders(client):
        order = Order((Order("tea", 2),), secret="password")
        answer = await client.call("ask", order, encode=pickle.dumps, decode=pickle.loads)
        return answer == order, await client.call("tell", decode=str)

    history = s.play([s.StartClient("n1", orders)], new_cluster(s), heals=False)

    assert history[0].answer == (True, "None")
    shown = "Order(item=(Order(item='tea', count=2),))"
    assert f"n1: ask({shown}) returned {shown} at" in history.timeline


@both
@pytest.mark.slow
def test_a_failed_assertion_prints_the_timeline_without_an_explain_phase(s):
    @s.fast_settings(database=None, derandomize=True)
    @given(s.scenarios(s.calls("ask", st.just("yes")), steps_max=3))
    def test(scenario):
        assert not s.play(scenario, new_cluster(s), heals=False)

    with pytest.raises(AssertionError) as caught:
        test()

    notes = "\n".join(caught.value.__notes__)
    assert notes.count("Timeline") == 1
    assert "ask('yes') returned 'yes'" in notes
    assert ("leads term" in notes) == (s is consensus)
    assert Phase.explain not in s.fast_settings().phases


def failure_of(test, *args):
    with pytest.raises(AssertionError) as caught:
        test(*args)
    return "\n".join(caught.value.__notes__)


@both
@pytest.mark.slow
def test_a_failure_shrinks_to_the_steps_that_raise_the_same_error_in_few_runs(s):
    runs = []

    @s.fast_settings(database=None, derandomize=True)
    @given(scenario=s.scenarios(s.calls("ask")))
    def test(least, scenario):
        assume(scenario)
        calls = sum(isinstance(step, s.Call) for step in scenario)
        if runs or calls >= 10:
            runs.append(scenario)
            assert calls != 1, "another failure"
            assert calls < least

    assert re.search(r"(?m)^Shrunk to: \[(Call\([^()]*\(\)\)(, )?){2}\]$", failure_of(test, 2))
    assert len(runs) < 60
    runs.clear()
    assert "Shrunk to" in failure_of(test, 10)  # The two steps pass, so the whole scenario runs.
    assert len(runs[-1]) >= 10


@both
@pytest.mark.slow
def test_only_a_lone_unmodified_scenario_is_shrunk_by_removing_steps(s):
    def fails(scenario, number=5):
        assert len(scenario) < 2 or number < 5

    fast, short = s.fast_settings(database=None, derandomize=True), s.scenarios(steps_max=3)
    extended = short.map(lambda steps: [*steps, s.Recover()])
    two = failure_of(fast(given(short, st.integers())(lambda x, y: fails(x, y))))  # noqa: PLW0108

    assert "y=5," in two
    assert "Shrunk to" not in two
    assert "Shrunk to" not in failure_of(fast(given(extended)(lambda x: fails(x))))  # noqa: PLW0108
    assert "Shrunk to" not in failure_of(given(short)(fast(lambda x: fails(x))))  # noqa: PLW0108


@pytest.mark.slow
def test_shrinking_keeps_the_recovery_before_a_lost_disk():
    @consensus.fast_settings(database=None, derandomize=True)  # Either package's settings work.
    @given(gossip.scenarios())
    def test(scenario):
        assert not any(isinstance(step, gossip.LoseDisk) for step in scenario)

    assert re.search(r"Shrunk to: \[(Recover\(\S*\), )+LoseDisk\(\S*\)\]", failure_of(test))


@both
@pytest.mark.slow
def test_a_failure_that_does_not_repeat_fails_the_test(s):
    runs = []

    @s.fast_settings(database=None, derandomize=True)
    @given(s.scenarios())
    def test(scenario):
        runs.append(scenario)
        assert len(runs) > 1

    with pytest.raises(Flaky):
        test()


async def asks(client, *outcomes):
    results = []
    for outcome in outcomes:
        results.append(await client.call("ask", outcome))  # noqa: PERF401
    return results


@both
def test_a_client_returns_or_fails(s):
    async def recovers(client):
        began = client.now
        with pytest.raises(s.CallFailed, match="refused"):
            await client.call("ask", "refuse")
        await client.sleep(2.0)
        return await client.call("tell"), round(client.now - began)

    outcomes = [(1, 2), ("no",), (1, "no"), ("maybe",)]
    steps = [s.StartClient("n1", asks, each) for each in outcomes]

    history = s.play([*steps, s.StartClient("n1", recovers)], new_cluster(s), refusals=[KeyError])

    assert [each.answer for each in history] == [[1, 2], None, None, None, (None, 2)]
    assert [each.indeterminate for each in history] == [False, False, True, True, False]
    assert (history[0].call, history[0].client) == (s.Call("n1", "asks", (1, 2)), steps[0])
    assert "n1: client asks(1, 2) returned [1, 2]" in history.timeline
    assert repr(steps[0]) == "StartClient('n1', asks, (1, 2))"


@both
def test_a_client_pauses_between_two_calls_and_with_its_node(s):
    cluster = new_cluster(s)
    steps = [s.StartClient("n1", asks, (1, 2, 3), pause=1.0, pause_after=2), s.Wait(1.0)]
    steps += [s.Overlap(), s.StartClient("n2", asks, (1, 2)), s.Pause("n2"), s.Resume("n2")]
    steps += [s.StartClient("n3", asks, (1, 2), pause=900.0)]

    history = s.play(steps, cluster)

    first, second, third = (node(cluster, name).asked_at for name in ("n1", "n2", "n3"))
    assert [round(at - first[0], 1) for at in first] == [0, 0, 1]
    assert second[1] - second[0] == pytest.approx(0.5)
    assert third[1] - third[0] == pytest.approx(0.5)  # The scenario's end ends the pause.
    assert all(each.returned for each in history)


@both
def test_a_client_crashes_with_its_node_and_makes_no_further_call(s):
    async def holds(client):
        try:
            await client.call("ask", "hang")
        finally:
            await client.call("ask", "release")

    cluster = new_cluster(s)
    steps = [s.StartClient("n1", holds), s.Restart("n1"), s.StartClient("n2", holds)]

    crashed, unfinished = s.play(steps, cluster, heals=False)

    assert (str(crashed.failure), crashed.indeterminate) == ("the client crashed", True)
    assert (unfinished.failure, unfinished.indeterminate) == (None, True)
    assert [len(node(cluster, name).asked_at) for name in ("n1", "n2")] == [0, 1]


class Foreign:
    def __await__(self):
        yield


async def awaits_another_loop(client):
    await Foreign()


async def forgets_to_await(client):
    client.call("ask", 1)


async def sleeps_backwards(client):
    await client.sleep(-1)


@both
@pytest.mark.parametrize(
    ("function", "message"),
    [
        (lambda client: None, "must be an `async def`"),
        (awaits_another_loop, "may await only"),
        (forgets_to_await, "was not awaited.* without asyncio"),
        (sleeps_backwards, "not negative"),
    ],
)
def test_a_mistake_in_a_client_is_named(s, function, message):
    with pytest.raises((TypeError, ValueError), match=message):
        s.play([s.StartClient("n1", function)], new_cluster(s))


def generated(strategy, count):
    found = []
    options = settings(max_examples=count, database=None, suppress_health_check=list(HealthCheck))
    seed(1)(options(given(strategy)(lambda scenario: found.append(scenario))))()  # noqa: PLW0108
    return found


@both
@pytest.mark.slow
def test_generated_faults_last_from_milliseconds_to_the_longest_duration(s):
    uses = s.calls("ask", st.just(1)), s.clients(asks), s.redeploys()
    found = generated(s.scenarios(*uses, duration_max=3600.0), 150)
    steps = [step for scenario in found for step in scenario]

    waits = {step.seconds for step in steps if isinstance(step, s.Wait)}
    assert min(waits) < 0.01
    assert max(waits) == 3600
    assert any(isinstance(step, s.StartClient) and step.pause > 60 for step in steps)
    assert any(isinstance(step, s.Redeploy) for step in steps)
    for scenario in found:  # Appended steps keep their pace.
        overlaps = [(at, step) for at, step in enumerate(scenario) if isinstance(step, s.Overlap)]
        assert all(at + step.steps < len(scenario) for at, step in overlaps)
    with pytest.raises(ValueError, match="duration_max"):
        s.scenarios(duration_max=0)


@both
@pytest.mark.slow
def test_calls_surround_a_fault_of_five_minutes(s, monkeypatch):
    # With only the longest duration, about 75 scenarios suffice, whatever the seed.
    monkeypatch.setattr(s, "_durations", st.just)
    missing = {"Crash": "Restart", "Pause": "Resume", "Isolate": "Heal", "Cut": "Heal"}

    def completes_the_kinds(scenario):
        kinds = " ".join(
            "Long" if isinstance(step, s.Wait) and step.seconds > 300 else type(step).__name__
            for step in scenario
        )
        for fault, repair in list(missing.items()):
            if re.search(rf"Call ({fault} )+(Call )+Long (Call )+.*{repair} .*Call", kinds):
                del missing[fault]
        return not missing

    limits = settings(max_examples=500, database=None, phases=[Phase.generate])
    find(s.scenarios(s.calls("ask")), completes_the_kinds, settings=limits, random=Random(1))
    assert not missing


@both
@pytest.mark.slow
def test_calls_follow_late_packets_and_a_partition(s):
    found = generated(s.scenarios(s.calls("ask")), 30)

    kinds = [" ".join(type(step).__name__ for step in scenario) for scenario in found]
    assert any("Delay Isolate Call Call Overlap Call Call Call" in each for each in kinds)
    assert any("Delay Call FastForward Isolate Call FastForward Call" in each for each in kinds)


@both
@pytest.mark.slow
def test_calls_stay_at_the_nodes_that_the_strategy_allows(s):
    found = generated(s.scenarios(st.just(s.Call("n2", "ask"))), 30)

    assert {step.name for steps in found for step in steps if isinstance(step, s.Call)} == {"n2"}


@both
@pytest.mark.slow
def test_a_call_at_the_leader_may_move_to_the_node_that_fails(s):
    found = generated(s.scenarios(st.just(s.Call("leader", "ask"))), 30)

    names = {step.name for steps in found for step in steps if isinstance(step, s.Call)}
    assert {"leader"} < names <= {"leader", "n1", "n2", "n3", "n4", "n5"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("place", "correct", "wrong"),
    [(1, ", cas=revision", ""), (2, "version >= 2 and ", "")],
    ids=["client", "upgrade"],
)
def test_an_example_of_the_guide_passes_and_finds_its_bug(place, correct, wrong, monkeypatch):
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    monkeypatch.setitem(sys.modules, "total", total := type(sys)("total"))
    exec(re.search(r"(?ms)^(class Total.*?)^if __name__", readme)[1], vars(total))
    guide = (ROOT / "docs/how-to/simulators.md").read_text(encoding="utf-8")
    example = re.findall(r"(?ms)^```python\n(.*?)^```", guide)[place]

    def run(source, examples):
        options = f"max_examples={examples}, derandomize=True, phases=['generate']"
        exec(source.replace("fast_settings()", f"fast_settings({options})"), names := {})
        next(test for name, test in names.items() if name.startswith("test_"))()

    run(example, 20)
    with pytest.raises(AssertionError):
        run(example.replace(correct, wrong), 100)


@pytest.mark.slow
def test_the_guides_regression_test_fails_until_its_bug_is_corrected():
    guide = (ROOT / "docs/how-to/simulators.md").read_text(encoding="utf-8")
    example = re.search(r"(?ms)^```python\n(.*?)^```", guide)[1]
    example += "test_a_snapshot_replaces_the_state()"

    with pytest.raises(AssertionError, match=re.search(r"with the message `(.*?)`", guide)[1]):
        exec(example, {})
    exec(example.replace("|=", "="), {})


@both
@pytest.mark.slow
def test_scenarios_without_calls_delay_packets(s):
    def delays(scenario):
        return any(isinstance(step, s.Delay) for step in scenario)

    quick = settings(database=None, phases=[Phase.generate])
    assert find(s.scenarios(), delays, settings=quick, random=Random(1))
