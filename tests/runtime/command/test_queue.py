"""`shoal queue`."""

import json
import time

import pytest

import shoal
import shoal.sync
from shoal.command.main import main

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

VALUES = [b"\xff\x1b[2J", b"two", b"three"]


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.setattr("shoal.base.process.run.PROGRESS_DELAY", 60)
    monkeypatch.setattr("shoal.command.queue.actions.PAGE", 2)
    monkeypatch.setenv("COLUMNS", "200")
    with shoal.sync.Node("n1", directory=tmp_path, bind="127.0.0.1:0") as node:
        monkeypatch.setenv("SHOAL_AT", f"127.0.0.1:{node.address[1]}")
        yield node


@pytest.fixture
def dead(node):
    queue = node.queue("mail", ttl=60)
    ids = queue.put_many(VALUES)
    for _ in ids:
        with queue.take() as job:
            job.dead_letter("no such\nuser")
    return ids


@pytest.fixture
def run(capsys):
    def run(*words, code=0):
        assert main(["queue", *words]) == code
        output = capsys.readouterr()
        return json.loads(output.out) if "--json" in words else output.out + output.err

    return run


@pytest.mark.usefixtures("dead")
def test_show_counts_the_jobs(node, run):
    queue = node.queue("mail", ttl=60)
    assert run("show", "mail", "--json")["oldest_job_age_seconds"] is None
    queue.put_many([b""] * 3)
    queue.put_many([b""] * 4, delay=600)
    with queue.take():
        found = run("show", "mail", "--json")
        assert run("show", "mail").splitlines()[-1].split()[:4] == ["2", "1", "4", "3"]
    assert 0 <= found.pop("oldest_job_age_seconds") < 600
    assert found == {"ready": 2, "taken": 1, "delayed": 4, "dead": 3}


def test_dead_jobs_are_listed(dead, run):
    jobs = run("dead", "mail", "--json")
    assert [job["id"] for job in jobs] == dead
    assert 0 <= time.time() - jobs[1].pop("failed_at") < 600
    assert jobs[1] == {"id": dead[1], "value": "dHdv", "attempts": 1, "error": "no such\nuser"}
    lines = run("dead", "mail", "--limit", "1").splitlines()
    assert (len(lines), lines[2].split()[0], lines[2].isprintable()) == (3, dead[0], True)


@pytest.mark.parametrize(("columns", "widest"), [(None, 210), (80, 80)])
def test_long_errors_and_values_are_shortened(node, run, monkeypatch, columns, widest):
    monkeypatch.setattr("shoal.command.queue.actions.terminal_width", lambda: columns)
    queue, error = node.queue("mail", ttl=60), "no such user " * 70
    ids = queue.put_many([b"\xff" * 1000] * 2)
    for _ in ids:
        with queue.take() as job:
            job.dead_letter(error)
    lines = run("dead", "mail").splitlines()
    assert max(map(len, lines)) <= widest
    assert [word for line in lines for word in line.split() if word in ids] == ids
    assert sum(line.count("...") for line in lines) == 4
    assert run("dead", "mail", "--json")[0]["error"] == error


def test_dead_jobs_are_requeued_and_deleted(node, dead, run):
    output = run("requeue", "mail", dead[1], "typo", code=1)
    assert output == "requeued 1 job\nthe queue 'mail' has no dead job 'typo'\n"
    assert run("delete", "--json", "mail", "--all") == {"deleted": dead[::2], "missing": []}
    with node.queue("mail").take(timeout=60) as job:
        assert job.value == b"two"
    assert node.keys("mail/") == []


@pytest.mark.parametrize(
    "words",
    [
        ["delete", "mail"],
        ["delete", "mail", "1", "--all"],
        ["show", ""],
        ["dead", "a", "--limit=0"],
    ],
)
def test_an_ambiguous_command_is_a_usage_error(words):
    assert main(["queue", *words]) == 2
