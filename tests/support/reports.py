"""`examples/reports`: copies of the folder, its commands, and its servers' logs."""

import json
import os
import re
import shutil
import subprocess
from datetime import datetime
from itertools import pairwise

from tests.manual import ROOT, blocks
from tests.support.environment import ENVIRONMENT
from tests.support.ports import free_port

FOLDER = ROOT / "examples" / "reports"
DEPLOYMENT, STEPS_PAGE = "operations/deploy.md", "../examples/reports/README.md"
(UNIT_FILE,) = blocks(DEPLOYMENT, "ini")


def copy_folder(target, job=None):
    """Copy the folder, add secrets, and return it. `job` replaces the line of the job."""
    shutil.copytree(FOLDER, target, ignore=shutil.ignore_patterns("secrets", "data"))
    subprocess.run(["./secrets.sh"], cwd=target, check=True, capture_output=True)
    if job:
        program, count = re.subn(r"\S.*# your job.*", job, (target / "server.py").read_text())
        assert count == 1
        (target / "server.py").write_text(program)
    return target


def entry_point():
    """Return the command of the image, without its init process."""
    words = json.loads(re.search(r"(?m)^ENTRYPOINT (.*)$", (FOLDER / "Dockerfile").read_text())[1])
    return words[words.index("--") + 1 :]


def free_network():
    """Return the first three numbers of loopback addresses that no other test uses."""
    return "127.{}.{}".format(*divmod(free_port(), 256))


def with_host_names(file):
    """Return an environment in which Python also resolves the names in this JSON file."""
    path = os.pathsep.join([str(ROOT / "tests/support/host_names"), ENVIRONMENT["PYTHONPATH"]])
    return ENVIRONMENT | {"PYTHONPATH": path, "HOST_NAMES": str(file)}


def reports(logs):
    """Return `(time, server, token, is_saved)` for each line about a report, in order of time."""
    lines = r"(?m)^(.*) INFO report (\d+) (begins|is saved)$"
    found = [
        (datetime.fromisoformat(time), int(token), step == "is saved", name)
        for name, log in logs.items()
        for time, token, step in re.findall(lines, log)
    ]
    return [(time, name, token, is_saved) for time, token, is_saved, name in sorted(found)]


def overlaps(logs):
    """Return the pairs of lines in which a hold is not the latest one, or its token is too low."""
    return [
        (before, after)
        for before, after in pairwise(reports(logs))
        if not (after[1:3] == before[1:3] if after[3] else after[2] > before[2])
    ]
