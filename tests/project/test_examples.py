"""The example programs work as their docstrings say."""

import ast
import os
import re
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack
from functools import cache
from pathlib import Path

import pytest

from tests.support.ports import free_port
from tests.support.source import FIVE, ROOT, example_programs
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

# --- each package's own example, which needs no other package


def run(package, name):
    blocked = dict.fromkeys({*FIVE, "shoal"} - {package})
    program = f"import runpy, sys; sys.modules.update({blocked}); "
    program += "runpy.run_path(sys.argv.pop(), run_name='__main__')"
    command = [sys.executable, "-W", "error", "-c", program, ROOT / "examples" / "packages" / name]
    return subprocess.check_output(command, text=True)


@pytest.mark.smoke
def test_every_member_detects_the_crash():
    output = run("memberlist", "failure_detection.py")

    assert re.findall("knows (.*)", output) == ["a b c d e", "a b c d"]
    assert sorted(re.findall(r"(\w) declares e dead", output)) == list("abcd")


@pytest.mark.smoke
def test_every_member_delivers_an_event_once():
    output = run("serfevents", "user_events.py")

    assert sorted(re.findall(r"n(\d): deploy", output)) == list("0123")


@pytest.mark.smoke
def test_the_estimates_are_close():
    pairs = re.findall(r"estimated (\d+) ms, true (\d+)", run("vivaldi", "latency_estimates.py"))

    assert [float(a) / float(b) for a, b in pairs] == pytest.approx([1, 1, 1], abs=0.1)


@pytest.mark.smoke
def test_the_total_survives_the_leader():
    assert re.findall("total (.*)", run("raft", "replicated_total.py")) == ["5", "12", "13"]


@pytest.mark.smoke
def test_the_lock_ends_with_its_session():
    first, second = re.findall("b takes the lock: (.*)", run("kvstore", "keys_and_locks.py"))

    assert "held by session 'a'" in first
    assert second == "done"


@pytest.mark.smoke
def test_a_holder_gives_up_at_its_deadline():
    output = run("kvstore", "lock_holder.py")

    assert re.fullmatch(r"token: \d+\n.*without a renewal: None\n", output)


@pytest.mark.real_time
def test_racing_front_ends_sell_each_seat_once():
    output = subprocess.check_output(
        [sys.executable, ROOT / "examples" / "sharding" / "booking.py"], text=True
    )

    assert re.findall(r"seats (\d) to", output) == ["1", "3", "5"]
    assert "the same seats" in output


# --- every program

PROGRAMS = {path.stem: path for path in example_programs()}

#: These end by themselves, or have a test of their own below.
SHORT = {"counter", "failure_detection", "keys_and_locks", "latency_estimates", "maelstrom_lin_kv"}
SHORT |= {"booking", "lock_holder", "replicated_total", "serf_wiring", "user_events"}

#: What the other programs print once they work, and any commands that replace their docstring's.
LONG = {
    "apscheduler_leader": ["runs the job"],
    "celery_beat": ["is the leader"],
    "cron": ["does run 2"],
    "fastapi_raft": [
        "caught up",
        "export SECRET=$(openssl rand -hex 32) EXPECT=1",
        "python fastapi_raft.py a data/a a=127.0.0.1:8001 &",
    ],
    "fastapi_service": ['"seat":'],
    "flask_raft": ["blue,green"],
    "live_settings": ["n3 has .*customer"],
    "raft_service": ["ok\nblue"],
    "seats": ["has seat 3"],
    "sharded_cache": ["blue"],
    "sharded_store": ["'ok'"],
    "toolkit": ["took the lock", "python toolkit.py &"],
    "trio_driver": [
        "JoinFinished.*contacted=1",
        "python trio_driver.py ann 127.0.0.1:7946 &",
        "true </dev/tcp/127.0.0.1/7946",  # The program tries its seed only once.
        "python trio_driver.py bob 127.0.0.1:7947 127.0.0.1:7946 &",
    ],
    "websocket_member": [
        "JOIN",
        "python websocket_relay.py 7200 &",
        "curl 127.0.0.1:7200",
        "python websocket_member.py ws://127.0.0.1:7200 a &",
    ],
    "websocket_relay": ["ws://", "python websocket_relay.py 0 &"],
    "work_queue": ["done .* by n3"],
    "zeromq_sqlite": ["(?s)(listens.*){3}"],
}
HAVE_DEFAULTS = {"toolkit", "trio_driver"}

# Stands in for netcat, which is not always installed.
NETCAT = "nc() { exec 3<>/dev/tcp/$3/$4 && cat >&3 && head -2 <&3; }"


def launch(name, folder, *arguments):
    command = [sys.executable, PROGRAMS[name], *arguments]
    done = subprocess.run(
        command, cwd=folder, input="", capture_output=True, text=True, timeout=60, check=False
    )
    assert "Traceback" not in done.stderr
    assert (done.stdout + done.stderr).strip()
    assert not list(folder.iterdir())
    return done.returncode


@pytest.mark.smoke
def test_every_program_is_tried():
    assert set(PROGRAMS) == SHORT | set(LONG)


@pytest.mark.real_time
@pytest.mark.parametrize("name", PROGRAMS)
def test_help_starts_nothing(name, tmp_path):
    assert launch(name, tmp_path, "--help") == 0


@pytest.mark.real_time
@pytest.mark.parametrize("name", [*sorted(set(LONG) - HAVE_DEFAULTS), "maelstrom_lin_kv"])
def test_missing_arguments_are_reported(name, tmp_path):
    assert launch(name, tmp_path) != 0


@pytest.fixture
def checkout(tmp_path):
    """Return an empty Git repository with the project's `.gitignore`."""
    subprocess.run(["git", "init", "-q", folder := tmp_path / "checkout"], check=True)
    shutil.copy(ROOT / ".gitignore", folder)
    return folder


def untracked(checkout):
    command = ["git", "ls-files", "--others", "--exclude-from=.gitignore"]
    return set(subprocess.check_output(command, cwd=checkout, text=True).split()) - {".gitignore"}


def commands(name):
    """Return a program's commands, with addresses that no other test uses."""
    docstring = ast.get_docstring(ast.parse(PROGRAMS[name].read_bytes()))
    documented = re.findall(r"(?m)^ *((?:python |curl |printf |export |\w+=).*)", docstring)
    text = "\n".join(LONG[name][1:] or documented).replace("redis://127.0.0.1", "memory://")
    # Each command gets its own shell, but all servers need the same secret.
    text = re.sub(r"\$\((openssl .*)\)", lambda found: subprocess.getoutput(found[1]), text)
    if "127.0.0.2" in text:  # The program has fixed ports.
        return text.replace("127.0.0.", "127.{}.{}.".format(*divmod(free_port(), 256))).splitlines()
    port = cache(lambda _: str(free_port()))
    return re.sub(r"\b[78]\d{3}\b", lambda found: port(found[0]), text).splitlines()


@pytest.mark.real_time
@pytest.mark.parametrize("name", LONG)
def test_a_program_works_ends_on_ctrl_c_and_leaves_only_ignored_files(name, checkout, tmp_path):
    (folder := checkout / PROGRAMS[name].parent.relative_to(ROOT)).mkdir(parents=True)
    for program in PROGRAMS[name].parent.glob("*.py"):
        shutil.copy(program, folder)
    before = untracked(checkout)
    log = tmp_path / "output"
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment = os.environ | {"PATH": path, "PYTHONUNBUFFERED": "1", "no_proxy": "*"}
    setup = [NETCAT]
    servers = []
    clients = []

    def start(line, **options):
        command = ["bash", "-c", "\n".join([*setup, line])]
        return subprocess.Popen(command, cwd=folder, env=environment, stdout=output, **options)

    def run_clients():
        assert all(server.poll() is None for server in servers), log.read_text()
        return all(start(line).wait() == 0 for line in clients)

    with ExitStack() as stack, log.open("ab") as output:
        for line in commands(name):
            if line.endswith("&"):
                wait_until(run_clients, log.read_text)
                clients.clear()
                options = {"stdin": subprocess.PIPE, "stderr": output, "process_group": 0}
                servers.append(stack.enter_context(start(f"exec env {line[:-1]}", **options)))
                stack.callback(servers[-1].kill)
            else:
                (setup if re.match(r"export |\w+=", line) else clients).append(line)
        works = re.compile(LONG[name][0])
        wait_until(
            lambda: run_clients() and works.search(log.read_text()), log.read_text, timeout=60
        )
        for server in reversed(servers):
            os.killpg(server.pid, signal.SIGINT)
            assert server.wait(60) in (0, 130), log.read_text()

    assert "Traceback" not in log.read_text(), log.read_text()
    assert untracked(checkout) == before


@pytest.mark.real_time
def test_the_maelstrom_node_ends_on_ctrl_c():
    init = '{"src": "c", "dest": "n", "body": {"type": "init", "msg_id": 1, "node_ids": ["n"]}}'
    pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
    with subprocess.Popen(
        [sys.executable, PROGRAMS["maelstrom_lin_kv"]], text=True, **pipes
    ) as node:
        print(init, file=node.stdin, flush=True)
        assert "init_ok" in node.stdout.readline()
        node.send_signal(signal.SIGINT)

        assert (node.wait(60), node.stderr.read()) == (0, "")


@pytest.mark.smoke
def test_git_ignores_what_the_manuals_commands_write(checkout):
    text = "".join(page.read_text() for page in (ROOT / "docs").rglob("*.md"))
    folders = re.findall(r'(?:--directory |-data-dir |directory="|Directory\(f?")([a-z]\w*)', text)
    files = re.findall(r"(?: > |store backup |snapshot save |--page )(\w+\.[a-z]+)\b", text)
    assert folders
    assert files
    for name in [*files, *(f"{each}/x" for each in [*folders, "secrets", "n1"])]:
        (checkout / name).parent.mkdir(exist_ok=True)
        (checkout / name).touch()

    assert not untracked(checkout)
