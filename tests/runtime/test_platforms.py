"""The functions of `shoal.runtime.platforms`, with mocks for what the operating system decides."""

import os
import resource
from unittest.mock import Mock

import pytest

from shoal.runtime import platforms


def test_a_user_who_cannot_set_the_owner_sets_the_group_and_mode(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fchown", chown := Mock(side_effect=PermissionError))
    with (tmp_path / "file").open("w") as file:
        platforms.set_access(file.fileno(), 0o640, owner_of=tmp_path)
        chown.assert_called_with(file.fileno(), -1, tmp_path.stat().st_gid)
    assert (tmp_path / "file").stat().st_mode & 0o777 == 0o640


def test_a_command_is_quoted_for_the_shell():
    assert platforms.format_command(["echo", "a b"], {"X": "$y"}) == "X='$y' echo 'a b'"


@pytest.mark.parametrize(
    ("soft", "accepted", "raised_to"),
    [(256, 50_000, [50_000]), (256, 10_240, [10_240]), (20_000, 20_000, [])],
)
def test_the_file_limit_is_raised_as_far_as_accepted(soft, accepted, raised_to, monkeypatch):
    limits = []

    def setrlimit(_, pair):
        if pair[0] > accepted:
            raise ValueError
        limits.append(pair[0])

    monkeypatch.setattr(resource, "getrlimit", lambda _: (soft, 50_000))
    monkeypatch.setattr(resource, "setrlimit", setrlimit)
    platforms.allow_many_files()
    assert limits == raised_to
