"""A few short runs of the packages' chaos tests, for the default suite.

Those of `serfevents` and `vivaldi` are beside their longer runs.
"""

import pytest

from tests.simulation import raft_chaos, replicated_kv
from tests.simulation.scenarios import SCENARIOS

pytestmark = [
    pytest.mark.simulation,
    pytest.mark.smoke,
    pytest.mark.parametrize("number", [1, 2, 3]),
]


def test_memberlist(number):
    SCENARIOS["after_any_chaos_comes_agreement"](number)


def test_raft(number):
    raft_chaos.play(number, steps=1000)


def test_kvstore(number, monkeypatch):
    monkeypatch.setattr(replicated_kv, "TROUBLE", 5.0)

    assert replicated_kv.Run(number).play()
