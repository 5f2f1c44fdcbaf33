"""Earlier releases, for tests of upgrades."""

import io
import os
import subprocess
import tarfile
from pathlib import Path

import pytest

#: CI runs the tests in a copy without history, and names the checkout here.
REPOSITORY = os.environ.get("SHOAL_REPOSITORY") or Path(__file__).parents[2]

#: The commit of each release that tests run, oldest first.
RELEASES = {
    "0.3.3": "4f11e044",
    "0.4.0": "3acec254",
    "0.5.0": "1e79c297",
    "0.6.0": "46c94b4c",
    "0.7.0": "3bceaced",
    "0.8.0": "ddd251e2",
    "1.0.0": "6209b9b0",
    "1.1.0": "4a125e60",
    "1.2.0": "63e47c8e",
    "1.3.0": "13f7bdda",
    "1.4.0": "8eab9d8a",
    "1.5.0": "f4827dc6",
    "1.6.0": "216712b7",
    "1.7.0": "9ca20d71",
    "1.7.1": "b721c86a",
    "2.0.0": "0a82f52c",
    "3.0.0": "b6ce5fdf",
    "4.0.0": "d43374cd",
}
LAST = list(RELEASES)[-1]


def unpack(folder, release=LAST, more=()):
    """Write the packages of a release or a commit to `folder`; skip the test without the commit."""
    commit = RELEASES.get(release, release)
    packages = ["shoal", "kvstore", "memberlist", "raft", "serfevents", "vivaldi"]
    command = ["git", "archive", commit, *packages, *more]
    archive = subprocess.run(command, cwd=REPOSITORY, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"this checkout does not have release {release}, commit {commit}")
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as files:
        files.extraction_filter = getattr(tarfile, "data_filter", None)  # since Python 3.11.4
        files.extractall(folder)
    return folder
