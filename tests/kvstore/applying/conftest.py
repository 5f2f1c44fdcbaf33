"""Applies every command of these tests to the naive model too, which must return the same result.

Each test therefore covers both. The model accepts only well-formed commands, so it skips those that
the store refuses as malformed. A store that starts with a history, such as a restored one, is not
compared.
"""

from __future__ import annotations

from typing import Any

import pytest

from kvstore.acl.access import AclMode
from kvstore.commands import Command, Noop
from kvstore.config import Config
from kvstore.refusals import Malformed, TooLarge, TxnFailed, Unsupported
from kvstore.results import Applied
from kvstore.store import Store
from kvstore.testing import NaiveStore
from tests.kvstore.comparing import plain_applied

_apply = Store.apply


def is_about_form(result: object, config: Config) -> bool:
    """Return whether the store rejected a command, or part of it, as malformed or unsupported."""
    if isinstance(result, TxnFailed):
        return any(is_about_form(error.refusal, config) for error in result.errors)
    if isinstance(result, TooLarge):
        # Limits that are not configurable are the same for all stores.
        return result.limit not in (
            *(config.key_size_max, config.value_size_max),
            config.session_keys_max,
        )
    return isinstance(result, (Malformed, Unsupported))


@pytest.fixture(autouse=True)
def _the_model_answers_the_same(monkeypatch: pytest.MonkeyPatch) -> None:
    # Each with its store, so that no other gets the same id.
    models: dict[int, tuple[Store, NaiveStore]] = {}

    def apply(store: Store, command: Command, **options: Any) -> Applied:
        # Tests of rights begin with tokens that no command made.
        is_new = not store.applied_index and store.config.acl is AclMode.OFF
        if id(store) not in models and is_new:
            models[id(store)] = store, NaiveStore(store.config)
        applied = _apply(store, command, **options)
        _, model = models.get(id(store), (store, None))
        if model is not None:
            is_whole = options.pop("answer_max", None) is None
            given = Noop() if is_about_form(applied.result, store.config) else command
            expected = model.apply(given, **options)
            if given is command and is_whole:
                assert plain_applied(applied) == plain_applied(expected), command
        return applied

    monkeypatch.setattr(Store, "apply", apply)
