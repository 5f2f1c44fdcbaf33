"""`shoal queue`."""

import io
import json
import time

import pytest

from shoal.command.main import main

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

VALUES = [b"\xff\x1b[2J", b"two", b"three"]


@pytest.fixture
def store(server, monkeypatch):
    monkeypatch.setattr("shoal.command.queue.actions.PAGE", 2)
    monkeypatch.setenv("COLUMNS", "200")
    return server.store


@pytest.fixture
def dead(store):
    queue = store.queue("mail", ttl=60)
    ids = queue.put_many(VALUES)
    for _ in ids:
        with queue.take() as job:
            job.dead_letter("no such\nuser")
    return ids


@pytest.fixture
def run(command):
    def run(*words, code=0):
        output = command("queue", *words, code=code)
        return json.loads(output) if "--json" in words else output

    return run


def test_put_adds_a_value_from_an_argument_a_file_or_the_input(store, run, tmp_path, monkeypatch):
    (tmp_path / "job").write_bytes(b"\xff\r\n")
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"piped")))

    ids = [run("put", "new", "one").strip(), run("put", "new", "--file", tmp_path / "job").strip()]
    ids.append(run("put", "new", "--json")["id"])

    for expected in zip(ids, (b"one", b"\xff\r\n", b"piped"), strict=True):
        with store.queue("new").take(timeout=60) as job:
            assert (job.id, job.value) == expected


@pytest.mark.usefixtures("store")
def test_a_repeated_put_with_a_deduplication_key_adds_nothing(run):
    first, again, other = (run("put", "once", "v", "--deduplication-key", key) for key in "aab")

    assert first == again != other
    assert run("show", "once", "--json")["ready"] == 2


@pytest.mark.usefixtures("dead")
def test_show_counts_the_jobs(store, run):
    queue = store.queue("mail", ttl=60)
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
def test_long_errors_and_values_are_shortened(store, run, monkeypatch, columns, widest):
    monkeypatch.setattr("shoal.command.queue.actions.terminal_width", lambda: columns)
    queue, error = store.queue("mail", ttl=60), "no such user " * 70
    ids = queue.put_many([b"\xff" * 1000] * 2)
    for _ in ids:
        with queue.take() as job:
            job.dead_letter(error)
    lines = run("dead", "mail").splitlines()
    assert max(map(len, lines)) <= widest
    assert [word for line in lines for word in line.split() if word in ids] == ids
    assert sum(line.count("...") for line in lines) == 4
    assert run("dead", "mail", "--json")[0]["error"] == error


def test_dead_jobs_are_requeued_and_deleted(store, dead, run):
    output = run("requeue", "mail", dead[1], "typo", code=1)
    assert output == "requeued 1 job\nthe queue 'mail' has no dead job 'typo'\n"
    assert run("delete", "--json", "mail", "--all") == {"deleted": dead[::2], "missing": []}
    with store.queue("mail").take(timeout=60) as job:
        assert job.value == b"two"
    assert store.keys("mail/") == []


@pytest.mark.parametrize(
    "words",
    [
        ["delete", "mail"],
        ["delete", "mail", "1", "--all"],
        ["show", ""],
        ["put", "a", "v", "--file", "f"],
        ["put", "a", "v", "--deduplication-key", ""],
        ["dead", "a", "--limit=0"],
    ],
)
def test_an_ambiguous_command_is_a_usage_error(words):
    assert main(["queue", *words]) == 2
