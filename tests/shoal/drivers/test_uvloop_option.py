"""`--uvloop` chooses the event loop of the tests, and of the processes that they start."""

import asyncio
import os
import subprocess
import sys

import pytest

pytestmark = pytest.mark.real_time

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
@pytest.mark.parametrize("own_path", [False, True])
def test_a_process_runs_on_the_chosen_loop(package, own_path, tmp_path):
    env = os.environ | {"PYTHONPATH": str(tmp_path)} if own_path else None

    output = subprocess.check_output([sys.executable, "-c", PROGRAM], env=env, text=True)

    assert output.startswith(package)
