"""A member on a message transport keeps working after `user_state` raises."""

from contextlib import suppress
from itertools import chain, repeat
from random import Random
from unittest.mock import Mock

import pytest

from memberlist import Config, Memberlist, SendMessage


@pytest.mark.parametrize("successes", range(4))
def test_a_late_seed_is_joined_whichever_call_raises(successes):
    state = Mock(side_effect=chain([b""] * successes, [KeyError], repeat(b"")))
    config = Config.lan(heal_interval=2.0)
    members = {"a": Memberlist("a", None, config, rng=Random(1), now=0.0, user_state=state)}
    with suppress(KeyError):
        members["a"].join(["absent", "b"], 0.0)
    for now in range(30):
        if now == 20:
            members["b"] = Memberlist("b", None, config, rng=Random(1), now=now)
        for member in members.values():
            with suppress(KeyError):
                member.handle_timeout(now)
            for output in iter(member.poll, None):
                if isinstance(output, SendMessage) and output.name in members:
                    members[output.name].receive_message(output.data, now)

    assert [len(member.members) for member in members.values()] == [2, 2]
