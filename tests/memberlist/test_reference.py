"""The reference page documents every event and rejection, and uses only names that exist."""

import re
from inspect import signature
from pathlib import Path
from typing import get_args

import attrs
import pytest

import memberlist
from memberlist import Config, Event, Memberlist
from memberlist.testing import Cluster
from tests.manual import page

PACKAGE = Path(memberlist.__file__).parent
REFERENCE = page("reference/memberlist.md")


def section(title: str) -> str:
    """Return the text under one heading."""
    _, heading, rest = REFERENCE.partition(f"\n## {title}\n")
    assert heading, f"there is no section {title}"
    return rest.partition("\n## ")[0]


def words(text: str) -> set[str]:
    """Return what stands in backquotes."""
    return set(re.findall(r"`([^`]+)`", text))


def test_every_event_is_explained() -> None:
    events = {event.__name__ for event in get_args(Event)}

    assert events <= words(section("Events"))


def test_every_reason_for_a_rejection_is_explained_and_exists() -> None:
    given = r'(?:DecodeError|reject|fail)\((?:[\w.]+, )?f?"([a-z-]+)"'
    returned = r'return "([a-z]+-[a-z-]+)"'
    source = "\n".join(path.read_text() for path in PACKAGE.rglob("*.py"))
    reasons = set(re.findall(given, source)) | set(re.findall(returned, source))
    assert len(reasons) > 30

    rows = re.findall(r"^\| (`.*?) \|", section("Rejection reasons"), re.MULTILINE)

    assert reasons <= {reason for row in rows for reason in words(row)}
    assert all(f'"{reason}"' in source for row in rows for reason in words(row))


@pytest.mark.parametrize("title", ["Configuration", "Coming from Go"])
def test_the_names_that_it_uses_exist(title: str) -> None:
    here = {field.name for field in attrs.fields(Config)} | set(dir(Memberlist))
    here |= set(memberlist.__all__) | set(signature(Memberlist).parameters)
    column = 2 if title == "Coming from Go" else 1
    for row in re.findall(r"^\| .* \|$", section(title), re.MULTILINE):
        for name in words(row.split(" | ")[column - 1]):
            bare = re.match(r"\.?(\w+)", name)
            assert bare is not None
            assert bare[1] in here or hasattr(Config, bare[1]), name


def test_the_documented_defaults_match_the_preset() -> None:
    told = re.findall(r"`(\w+)` \((\d[\d.]*)", section("Configuration"))
    assert len(told) > 8

    for name, value in told:
        assert getattr(Config.lan(), name) == float(value), name


def test_an_idle_member_sends_two_packets_a_second() -> None:
    cluster = Cluster(seed=1, check=False)
    cluster.start(20)
    cluster.run(120.0)
    before, bytes_before = cluster.messages, cluster.bytes

    cluster.run(60.0)

    assert cluster.messages - before == 20 * 60 * 2
    assert round((cluster.bytes - bytes_before) / (20 * 60), -1) == 90
