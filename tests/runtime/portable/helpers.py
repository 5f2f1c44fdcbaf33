"""Runs programs and `shoal` commands in child processes, on any platform."""

import os
import re
import subprocess
import sys
from pathlib import Path
from tempfile import NamedTemporaryFile

from tests.manual import ROOT, page
from tests.support.ports import free_place
from tests.support.waiting import wait_until

ENVIRONMENT = os.environ | {"PYTHONPATH": str(ROOT)}
TIMEOUT = 180


def run(command, directory, *, env=ENVIRONMENT, stdin=""):
    return subprocess.run(
        command,
        input=stdin,
        cwd=directory,
        env=env,
        capture_output=True,
        encoding="utf-8",
        errors="replace",
        timeout=600,
        check=False,
    )


def python(directory, *words):
    """Run Python, require success, and return its output."""
    done = run([sys.executable, *words], directory)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


class Background:
    """A Python process, which is killed at the end of a `with` block."""

    def __init__(self, directory, *words):
        with NamedTemporaryFile(dir=directory, suffix=".log", delete=False) as log:
            self._log = Path(log.name)
            self._process = subprocess.Popen(
                [sys.executable, *words],
                cwd=directory,
                env=ENVIRONMENT,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()
        assert "Traceback" not in self.output(), self.output()

    def output(self):
        return self._log.read_text(encoding="utf-8", errors="replace")

    def until(self, condition):
        """Wait for a condition, which must hold before the process ends."""

        def check():
            has_ended, result = self._process.poll() is not None, condition()
            assert result or not has_ended, self.output()
            return result

        return wait_until(check, self.output)

    def wait_for(self, pattern):
        return self.until(lambda: re.search(pattern, self.output()))

    def wait(self):
        return self._process.wait(TIMEOUT)

    def kill(self):
        self._process.kill()
        self._process.wait()


class FreeAddresses(dict):
    """Replaces each address in a text by a free one, the same in every text."""

    def __missing__(self, written):
        self[written] = free_place()
        return self[written]

    def __call__(self, text):
        return re.sub(r"127\.0\.0\.1:7\d+|10\.0\.0\.\d", lambda found: self[found[0]], text)


def shoal_commands(path):
    return re.findall(r"^\$ shoal (.*)$", page(path), re.MULTILINE)
