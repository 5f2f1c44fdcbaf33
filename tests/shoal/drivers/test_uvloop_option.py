"""`--uvloop` chooses the event loop of the tests, and of the processes that they start."""

import asyncio
import subprocess
import sys

import pytest

PROGRAM = """
import asyncio
async def main():
    print(type(asyncio.get_running_loop()).__module__)
asyncio.run(main())
"""


@pytest.fixture
def package(request):
    return "uvloop" if request.config.getoption("--uvloop") else "asyncio"


def test_a_test_runs_on_the_chosen_loop(package, capsys):
    exec(PROGRAM, {})
    loop = asyncio.new_event_loop()
    loop.close()

    assert capsys.readouterr().out.startswith(package)
    assert type(loop).__module__.startswith(package)


@pytest.mark.slow
def test_a_process_runs_on_the_chosen_loop(package):
    assert subprocess.check_output([sys.executable, "-c", PROGRAM], text=True).startswith(package)
