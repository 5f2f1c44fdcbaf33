"""The configuration profiles and their validation."""

from __future__ import annotations

import re
from typing import Any

import pytest

from vivaldi import Config, Profile


def test_the_serf_profile_has_serfs_parameters() -> None:
    config = Config.serf(space="wan")

    assert config == Config(
        profile=Profile.SERF,
        dimensions=8,
        error_max=1.5,
        error_step=0.25,
        position_step=0.25,
        height_min=10e-6,
        filter_window=3,
        filter_percentile=0.5,
        rtt_max=10.0,
        space="wan",
        adjustment_window=20,
        gravity_rho=150.0,
    )


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"dimensions": 0}, "dimensions must be an integer from 1 to 64, not 0"),
        ({"dimensions": 65}, "dimensions must be an integer from 1 to 64, not 65"),
        ({"error_max": 0.0}, "error_max must be from 0.1 to 1000, not 0.0"),
        ({"error_max": 1e308}, "error_max must be from 0.1 to 1000, not 1e+308"),
        ({"rtt_max": 0.0}, "rtt_max must be from 0.001 to 1000000, not 0.0"),
        ({"rtt_max": 1e308}, "rtt_max must be from 0.001 to 1000000, not 1e+308"),
        ({"rtt_max": float("inf")}, "rtt_max must be from 0.001 to 1000000, not inf"),
        ({"rtt_max": float("nan")}, "rtt_max must be from 0.001 to 1000000, not nan"),
        ({"profile": "serf"}, "profile must be a Profile, not serf"),
        ({"space": None}, "space must be a string, not None"),
        ({"clock_resolution": 0.0}, "clock_resolution must be at least a nanosecond"),
        ({"clock_resolution": 11.0}, "clock_resolution must be at least a nanosecond"),
        ({"dimensions": 2.5}, "dimensions must be an integer from 1 to 64, not 2.5"),
        ({"gravity_rho": -1.0}, "gravity_rho must be finite and greater than 0, not -1.0"),
        ({"error_step": 0.0}, "error_step must be greater than 0 and at most 1, not 0.0"),
        ({"position_step": 1.1}, "position_step must be greater than 0 and at most 1, not 1.1"),
        ({"averaging": float("nan")}, "averaging must be greater than 0 and at most 1, not nan"),
        ({"centring": 0.05}, "centring must be at least 0 and below 0.05, not 0.05"),
        ({"centring": -0.1}, "centring must be at least 0 and below 0.05, not -0.1"),
        ({"filter_percentile": 1.0}, "filter_percentile must be at least 0 and below 1, not 1.0"),
        ({"height_min": -1e-9}, "height_min must be at least 0 and at most rtt_max, not -1e-09"),
        ({"height_min": 11.0}, "height_min must be at least 0 and at most rtt_max, not 11.0"),
        ({"filter_window": -1}, "filter_window must be an integer from 0 to 1024, not -1"),
        (
            {"adjustment_window": 1025},
            "adjustment_window must be an integer from 0 to 1024, not 1025",
        ),
        ({"peers_max": 0}, "peers_max must be an integer from 1 to"),
    ],
)
def test_a_bad_configuration_says_what_is_wrong_and_why(fields: Any, message: str) -> None:
    with pytest.raises(ValueError, match=re.escape(message)):
        Config(**fields)


def test_serfs_dimensions_are_checked_too() -> None:
    with pytest.raises(ValueError, match="dimensions must be an integer from 1 to 64, not 0"):
        Config.serf(dimensions=0)
