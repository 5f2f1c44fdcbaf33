"""`SHOAL_KEY` is not ignored without a word."""

import pytest

import shoal

KEY = "A" * 43 + "="


@pytest.mark.parametrize("kind", [shoal.Member, shoal.Node])
@pytest.mark.parametrize(("variable", "key"), [(KEY, None), (KEY, KEY), ("", None)])
def test_a_member_without_a_key_warns_of_the_variable(monkeypatch, caplog, kind, variable, key):
    monkeypatch.setenv("SHOAL_KEY", variable)

    kind("a", key=key)

    assert ("SHOAL_KEY" in caplog.text) == bool(variable and not key)
