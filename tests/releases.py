"""Unpacks earlier releases from the repository's history, for tests of upgrades."""

import io
import os
import subprocess
import tarfile
from pathlib import Path

import pytest

#: CI runs the tests in a copy without history, and names the checkout here.
REPOSITORY = os.environ.get("SHOAL_REPOSITORY") or Path(__file__).parents[1]

#: Version 0.3.3.
LAST = "4f11e044"


def unpack(folder, commit=LAST, runtime="shoal"):
    """Write a release's packages to `folder` and return it; skip the test without that commit."""
    packages = [runtime, "kvstore", "memberlist", "raft", "serfevents", "vivaldi"]
    command = ["git", "archive", commit, *packages]
    archive = subprocess.run(command, cwd=REPOSITORY, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"this checkout does not have commit {commit}")
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as files:
        files.extractall(folder, filter="data")
    return folder
