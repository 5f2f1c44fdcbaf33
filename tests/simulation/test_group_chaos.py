"""Replicas are added, moved and removed under random faults. `--seeds N` runs N seeds."""

import re

import pytest

from raft.groups.identity import Tombstone
from raft.testing import GroupChaos, GroupCluster, InvariantBroken

pytestmark = pytest.mark.simulation


def test_groups_are_safe_and_live_under_membership_faults(seed):
    GroupChaos(seed).play()


def test_groups_are_safe_and_live_when_a_restore_replaces_running_replicas(seed):
    class Restores(GroupChaos):
        def _recreate(self, group):
            self._bootstrap(group, self._bootstraps[group].generation + 1)

    Restores(seed).play()


def test_two_leaders_are_found_without_tombstones(monkeypatch):
    monkeypatch.setattr(Tombstone, "covers", lambda *_: False)
    monkeypatch.setattr(GroupCluster, "_check_not_removed", lambda *_: None)

    def play_until_two_leaders():
        for seed in range(200):
            try:
                GroupChaos(seed).play()
            except InvariantBroken as error:
                if re.search(r"two leaders in term \d+: (\S+) and (?!\1)", str(error)):
                    raise

    with pytest.raises(InvariantBroken, match="two leaders"):
        play_until_two_leaders()
