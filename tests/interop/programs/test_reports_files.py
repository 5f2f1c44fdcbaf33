"""systemd accepts Deployment's unit, and Compose the file of `examples/reports`."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from tests.interop.programs.running import conda_forge, environment, find
from tests.support.guide_service import block
from tests.support.reports import STEPS_PAGE, UNIT_FILE, copy_folder

pytestmark = [pytest.mark.interop, pytest.mark.essential]


def output_of(folder, *command, **variables):
    """Run a check, which must not even warn."""
    done = subprocess.run(
        command,
        cwd=folder,
        env=environment(folder) | variables,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


def test_systemd_accepts_the_unit(tmp_path):
    program = find("systemd-analyze", "apt-get install systemd")
    (tmp_path / "shoal.service").write_text(re.sub(r"/opt/\w+/bin/python", "/bin/true", UNIT_FILE))

    assert output_of(tmp_path, program, "verify", tmp_path / "shoal.service") == ""


@pytest.mark.parametrize("options", [{}, {"REPORTS_OPTIONS": "--restore restore"}], ids=str)
def test_compose_accepts_its_file(options, tmp_path):
    program = find("docker-compose", conda_forge("docker-compose"))
    folder = copy_folder(tmp_path / "reports")

    model = json.loads(output_of(folder, program, "config", "--format=json", **options))

    assert all(Path(secret["file"]).is_file() for secret in model["secrets"].values())
    assert [" ".join(each["command"][5:]) for each in model["services"].values()] == [
        options.get("REPORTS_OPTIONS", "")
    ] * 3
    # Compose reads a volume's name of one letter as a Windows drive.
    mounts = [mount for each in model["services"].values() for mount in each["volumes"]]
    assert [(mount.get("source"), mount["target"]) for mount in mounts] == [
        (volume, "/data") for volume in model["volumes"]
    ]


def test_compose_keeps_join_except_during_a_restore(tmp_path):
    program = find("docker-compose", conda_forge("docker-compose"))
    folder = copy_folder(tmp_path / "reports")
    docker = f'docker() {{ [ "$2" != up ] || {program} config --format=json | jq -c "$FLAGS"; }}\n'
    steps = "".join(block(STEPS_PAGE, marker, "sh") for marker in (">>.env", "restore()"))
    (folder / "backup").write_text("data")

    output = output_of(
        folder, "bash", "-ec", docker + steps, FLAGS="[.services[].command[5:]] | unique[]"
    )

    flags = [json.loads(line) for line in output.splitlines()]
    assert flags == [[], ["--join"], ["--restore", "restore"], ["--join"]]
