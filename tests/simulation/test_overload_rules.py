"""Each rule of admission control keeps its scenario within limits."""

import re

import pytest

from tests.benchmarks import bench_overload
from tests.support.overload import run_scenario

ALL_SUCCEED = {"good": 1, "failed": 0}

#: The least `good`, and the most of any other figure. A limit lies between the results with and
#: without the rule.
RULES = {
    "twice_short_timeouts": {"good": 0.9},
    "patient_beside_impatient": ALL_SUCCEED,
    "ten_times": {"good": 0.95, "p99": 3},
    "stall_uncancelled_light": {"recovery": 6},
    "retries_without_pause": {"failed": 4000},
    "pool_after_flood": ALL_SUCCEED,
    "burst_after_flood": ALL_SUCCEED,
    "twice_impatient": {"good": 0.9, "recovery": 8},
    "ok_workers_start_at_once": ALL_SUCCEED,
    "locks_beside_slow_syncs": ALL_SUCCEED,
    "slow_sync_impatient": {"good": 0.7},
    "ok_timeouts_below_one_sync": ALL_SUCCEED,
    "ok_burst_slow_sync": ALL_SUCCEED,
    "restart_with_callers": {"recovery": 15},
    "stall_of_applications": {"recovery": 12},
    "stall_slow_sync": {"recovery": 16},
    "locks_on_slow_links": ALL_SUCCEED,
    "slow_sync_large_commands": {"good": 0.85},
    "ok_large_commands_slow_followers": ALL_SUCCEED,
    "ok_burst_slows_disks": ALL_SUCCEED,
    "locks_beside_a_burst": ALL_SUCCEED,
    "restart_under_flood": {"recovery": 40},
    "restart_under_uneven_flood": {"recovery": 120},
    "locks_while_a_server_returns": ALL_SUCCEED,
    "writes_beside_read_flood": ALL_SUCCEED,
    "locks_beside_renewal_flood": ALL_SUCCEED,
    "locks_beside_large_renewals": ALL_SUCCEED,
}
LIMITS = RULES | {
    "lock_per_request": {"recovery": 6},
    "lock_per_request_limited": {"good": 0.8, "recovery": 3},
    "lock_per_request_limited_one_name": {"good": 0.8, "recovery": 3},
}


def test_each_scenario_in_the_table_of_rules_has_limits():
    cells = re.findall(r"  (\w+)(?=  )", bench_overload.__doc__)

    assert bench_overload.SCENARIOS.keys() & cells == RULES.keys()


@pytest.mark.simulation
@pytest.mark.parametrize("scenario", LIMITS)
def test_a_scenario_stays_within_its_limits(scenario):
    result = run_scenario(scenario)

    for name, limit in LIMITS[scenario].items():
        assert result[name] >= limit if name == "good" else result[name] <= limit, result
