"""What a child process does not inherit."""

import os
import pickle

import pytest

from shoal.base.engine import fork


class Owner(fork.ProcessBound):
    def __init__(self, file):
        self.file = file
        fork.let_go_in_children(self.descriptors)

    def descriptors(self):
        return [self.file.fileno()]


def test_only_the_descriptors_of_live_owners_are_replaced(tmp_path, monkeypatch):
    monkeypatch.setattr(fork, "_held", {})
    with (tmp_path / "owned").open("wb") as owned, (tmp_path / "other").open("wb") as other:
        owner = Owner(owned)
        Owner(other)
        fork._let_go()
        for file in owner.file, other:
            os.write(file.fileno(), b"x")
    assert [(tmp_path / name).read_bytes() for name in ("owned", "other")] == [b"", b"x"]


def test_an_object_that_is_bound_to_its_process_cannot_be_pickled():
    with pytest.raises(TypeError, match="belongs to its process"):
        pickle.dumps(fork.ProcessBound())


def test_a_fork_with_or_without_the_hook_makes_another_process(monkeypatch):
    seen = [fork.this_process()]
    monkeypatch.setattr(fork, "_forks", [*fork._forks, None])
    seen.append(fork.this_process())
    monkeypatch.setattr(fork, "getpid", lambda: 0)

    assert len({*seen, fork.this_process(), fork.this_process()}) == 3
