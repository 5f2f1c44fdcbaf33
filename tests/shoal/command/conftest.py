import pytest

from shoal.command.main import main
from shoal.server.testing import temporary_server
from tests.support.serve import ENVIRONMENT, TIMEOUT


@pytest.fixture(autouse=True)
def _nothing_counts_as_slow(monkeypatch):
    """Commands in this process say nothing of waiting, however busy the machine is."""
    for module in "run", "terminal":
        monkeypatch.setattr(f"shoal.base.process.{module}.PROGRESS_DELAY", TIMEOUT)


@pytest.fixture(scope="module")
def running():
    with temporary_server() as server:
        yield server


@pytest.fixture
def server(running, monkeypatch):
    """A server without keys, which the environment selects, also for child processes."""
    running.store.delete_all(everything=True)
    names = "SHOAL_AT", *(f"SHOAL_TLS_{name}_FILE" for name in ("CA", "CERT", "KEY"))
    for name, value in zip(names, map(str, (running.url, *running.tls)), strict=True):
        monkeypatch.setenv(name, value)
        monkeypatch.setitem(ENVIRONMENT, name, value)
    return running


@pytest.fixture
def command(capsys):
    """Run a command in this process, check its exit code, and return what it has printed."""

    def command(*words, code=0):
        found = main(list(map(str, words)))
        output = capsys.readouterr()
        assert found == code, output
        return output.out + output.err

    return command
