"""Templates are rendered from services and keys, and rendered again when those change."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from shoal.consul.testing import Server, server
from shoal.runtime.servers.consul.command.client import Client, Reply, Target
from shoal.runtime.servers.consul.command.main import run
from shoal.runtime.servers.consul.templates.lookups import Lookup, Service, request_for
from shoal.runtime.servers.consul.templates.rendering import Template, TemplateFault
from shoal.runtime.servers.consul.templates.running import Job, Runner, read_job

pytestmark = pytest.mark.real_time

EXAMPLES = Path(__file__).resolve().parents[3] / "examples" / "runtime" / "templates"


def test_a_template_reports_missing_data_until_it_is_fetched() -> None:
    template = Template("{{ key('a') }}{% for each in tree('b') %}{{ each.key }}{% endfor %}", "t")

    first = template.render({}, {})
    second = template.render({Lookup("key", "a"): "<1>", Lookup("tree", "b"): []}, {})

    assert first.missing == first.used == {Lookup("key", "a"), Lookup("tree", "b")}
    assert (second.text, second.missing) == ("<1>", frozenset())


def test_a_template_waits_for_a_missing_key_unless_it_has_a_default() -> None:
    known = {Lookup("key", "a"): None}

    assert Template("{{ key('a') }}", "t").render(known, {}).missing == {Lookup("key", "a")}
    assert Template("{{ key('a', 'b') }}", "t").render(known, {}).text == "b"


@pytest.mark.parametrize("source", ["a\n{{ key( }}", "{% for %}"])
def test_an_invalid_template_is_rejected_with_its_line_number(source: str) -> None:
    with pytest.raises(TemplateFault, match=rf"t\.j2, line {source.count(chr(10)) + 1}: "):
        Template(source, "t.j2")


def test_a_job_names_a_template_a_file_and_a_command() -> None:
    assert read_job("a.j2") == Job(Path("a.j2"), None)
    assert read_job("a.j2:b:c d:e") == Job(Path("a.j2"), Path("b"), "c d:e")


@pytest.fixture(scope="module")
def consul() -> Iterator[Server]:
    with server() as started:
        yield started


def put(consul: Server, path: str, value: Any) -> None:
    body = value if isinstance(value, bytes) else json.dumps(value).encode()
    urllib.request.urlopen(urllib.request.Request(consul.url + path, body, method="PUT")).close()


def register(consul: Server, name: str, id_: str, port: int, **service: Any) -> None:
    check = {"TTL": "1h", "Status": "passing"}
    service |= {"Name": name, "ID": id_, "Port": port, "Address": f"10.0.0.{port % 256}"}
    put(consul, "/v1/agent/service/register", service | {"Check": check})


def client(consul: Server) -> Client:
    return Client(Target(address=f"{consul.host}:{consul.port}"))


@pytest.mark.slow
def test_the_examples_make_a_proxys_servers_and_an_ensemble(
    consul: Server, capsys: pytest.CaptureFixture[str]
) -> None:
    register(consul, "web", "w1", 8001)
    register(consul, "web", "w2", 8002)
    put(consul, "/v1/agent/check/fail/service:w2", b"")
    for number in (2, 1):
        register(consul, "zookeeper", f"z{number}", 2181 + number, Meta={"id": str(number)})
    jobs = [Job(EXAMPLES / name, None) for name in ("haproxy.cfg.j2", "zoo.cfg.j2")]

    assert Runner(client(consul), jobs).run(once=True) == 0

    lines = [line for line in capsys.readouterr().out.splitlines() if "server" in line]
    assert "  server test-w1 10.0.0.65:8001 check" in lines
    assert not any("w2" in line for line in lines)
    assert [line for line in lines if line.startswith("server.")] == [
        "server.1=10.0.0.134:2888:3888",
        "server.2=10.0.0.135:2888:3888",
    ]


@pytest.mark.slow
def test_each_change_rewrites_the_file_and_runs_the_command(consul: Server, tmp_path: Path) -> None:
    source, target, log = tmp_path / "in.j2", tmp_path / "out", tmp_path / "log"
    source.write_text("{{ key('colour') }}\n")
    job = f"{source}:{target}:cat {target} >> {log}; echo told"
    program = [sys.executable, "-m", "shoal", "consul", "template", "-http-addr", consul.url, job]
    put(consul, "/v1/kv/colour", b"red")
    with subprocess.Popen(program, stdout=subprocess.PIPE, text=True) as running:
        assert running.stdout is not None
        assert running.stdout.readline() == "told\n"
        put(consul, "/v1/kv/colour", b"blue")
        assert running.stdout.readline() == "told\n"
        running.terminate()

    assert log.read_text() == "red\nblue\n"


@pytest.mark.slow
def test_templates_are_read_again_when_a_supervisor_asks(consul: Server, tmp_path: Path) -> None:
    source, target = tmp_path / "in.j2", tmp_path / "missing" / "folders" / "out"
    source.write_text("{{ key('colour') }}\n")
    job = f"{source}:{target}:cat {target}"
    program = [sys.executable, "-m", "shoal", "consul", "template", "-http-addr", consul.url, job]
    put(consul, "/v1/kv/colour", b"caf\xe9")
    with subprocess.Popen(program, stdout=subprocess.PIPE) as running:
        assert running.stdout is not None
        assert running.stdout.readline() == b"caf\xe9\n"  # as it is in the store
        source.write_text("new {{ key('colour') }}\n")
        running.send_signal(signal.SIGHUP)
        assert running.stdout.readline() == b"new caf\xe9\n"
        running.terminate()

    assert running.returncode == 0


@pytest.mark.slow
def test_any_service_name_works_and_the_target_file_keeps_its_mode(
    consul: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    register(consul, "my web/1", "m1", 8003)
    source, target = tmp_path / "in.j2", tmp_path / "out"
    source.write_text("{% for each in service('my web/1') %}{{ each.port }}{% endfor %}")
    target.write_text("old")
    target.chmod(0o664)
    modes, rename = [], Path.replace

    def watched(path: Path, target: Path) -> Path:
        modes.append(path.stat().st_mode & 0o777)
        return rename(path, target)

    monkeypatch.setattr(Path, "replace", watched)

    assert Runner(client(consul), [Job(source, target)]).run(once=True) == 0
    assert (target.read_text(), modes) == ("8003", [0o664])


@pytest.mark.slow
def test_a_malformed_response_is_retried(
    consul: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As from a proxy that says in HTML how sorry it is."""
    put(consul, "/v1/kv/colour", b"red")
    source, target = tmp_path / "in.j2", tmp_path / "out"
    source.write_text("{{ key('colour') }}")
    asked, ask = [Reply(200, {}, b"<html>")], Client.ask
    monkeypatch.setattr(
        Client, "ask", lambda *args, **more: asked.pop() if asked else ask(*args, **more)
    )

    assert Runner(client(consul), [Job(source, target)]).run(once=True) == 0
    assert target.read_text() == "red"


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        ("", ["passing"]),
        ("warning", ["warning"]),
        ("passing, warning", ["passing", "warning"]),
        ("passing|critical", ["critical", "passing"]),
        ("warning,any", ["critical", "passing", "warning"]),
    ],
)
def test_a_service_lookup_selects_instances_by_status(status: str, expected: list[str]) -> None:
    entries = [
        {
            "Node": {"Node": "n", "Address": "10.0.0.1", "Meta": None},
            "Service": {"ID": each, "Service": "web", "Address": "", "Tags": None, "Meta": None},
            "Checks": [{"Status": each}],
        }
        for each in ("passing", "warning", "critical")
    ]
    (lookup,) = Template(f"{{{{ service('web', '{status}') }}}}", "t").render({}, {}).used

    assert [instance.status for instance in request_for(lookup).read(entries)] == expected


@pytest.mark.parametrize("status", ["notpassing", "passing,warn"])
def test_an_unknown_service_status_is_an_error(status: str) -> None:
    with pytest.raises(TemplateFault, match="unknown service status"):
        Template(f"{{{{ service('web', '{status}') }}}}", "t").render({}, {})


@pytest.mark.slow
def test_once_returns_the_exit_code_of_a_command_that_failed_in_an_earlier_pass(
    consul: Server, tmp_path: Path
) -> None:
    put(consul, "/v1/kv/colour", b"red")
    (tmp_path / "first.j2").write_text("needs no data")
    (tmp_path / "second.j2").write_text("{{ key('colour') }}")
    jobs = [
        Job(tmp_path / "first.j2", tmp_path / "first", "exit 3"),
        Job(tmp_path / "second.j2", tmp_path / "second", "true"),
    ]

    assert Runner(client(consul), jobs).run(once=True) == 3


def render_service(body):
    web = Service("w1", "web", "10.0.0.1", 80, [], {"id": "1"}, "n1", "10.0.0.1", {}, "passing")
    template = Template("{% for s in service('web') %}" + body + "{% endfor %}", "t")
    assert template.render({}, {}).missing
    return template.render({Lookup("service", "web|passing"): [web]}, {}).text


@pytest.mark.parametrize(
    "body",
    [
        "{{ s.Typo }}",
        "{{ s['Typo'] }}",
        "{{ Typo }}",
        "{{ s.meta.Typo }}",
        "{{ 'a' ~ s.meta.Typo.b }}",
        "{{ [s.meta.Typo] }}",
        "{{ s.Typo | tojson }}",
        "{{ {'a': s.meta.Typo} | tojson(indent=2) }}",
        "{% if s.Typo %}a{% endif %}",
        "{% for tag in s.Typo %}a{% endfor %}",
        "{% for tag in Typo %}a{% endfor %}",
        "{% for pair in s.Typo | items %}a{% endfor %}",
        "{{ [s] | map(attribute='Typo') | list }}",
        "{{ [s] | selectattr('Typo', 'eq', 1) | join }}",
    ],
)
def test_an_unknown_field_is_named(body):
    with pytest.raises(TemplateFault, match="'Typo'"):
        render_service(body)


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        ("s.Port | default(8080)", "no field 'Port'"),
        ("'a' if s.NodeAddress is defined", "no field 'NodeAddress'"),
        ("s.name.upper", "'upper' is a function"),
        ("{'items': 3}.items", "'items' is a function"),
        ("s | tojson", "Service is not JSON serializable"),
    ],
)
def test_a_mistake_renders_no_wrong_value(expression, message):
    with pytest.raises(TemplateFault, match=message):
        render_service("{{ " + expression + " }}")


@pytest.mark.parametrize(
    "expression",
    [
        "s.meta.zone | default('a')",
        "s.meta.zone.rack | default('a')",
        "s.meta.zone or 'a'",
        "s.weight | default('a')",
        "'a' if s.weight is not defined",
        "'a' if s.meta.zone != 'b'",
        "'a' if 'b' not in s.meta.zone",
        "'a' ~ (s.meta.zone if s.meta.zone)",
    ],
)
def test_a_template_may_test_for_an_optional_value(expression):
    assert render_service("{{ " + expression + " }}") == "a"


@pytest.mark.slow
def test_a_mistake_changes_no_file_and_runs_no_command(consul, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    files = {"bad": "{{ nodes()[0].Address }}", "good": "{{ 1 }}", "out": "working"}
    for name, text in files.items():
        Path(name).write_text(text)

    for jobs in ("bad:out:>ran", "good:good", "-dry good:good", "good:out good:./out"):
        assert run(["template", "-http-addr", consul.url, "-once", *jobs.split()]) == 1

    assert "a node has no field 'Address'; use name, address" in capsys.readouterr().err
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == files
