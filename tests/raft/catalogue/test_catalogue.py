"""The part of the catalogue that needs no generated scenarios."""

import pytest

from tests.raft.catalogue import storages
from tests.raft.catalogue.registry import BUGS, CORRECT

pytestmark = pytest.mark.slow


def test_the_correct_storage_passes():
    CORRECT[storages.Tables](storages.Tables, 1)


@pytest.mark.parametrize("kind", storages.Tables.__subclasses__())
def test_a_faulty_storage_fails(kind):
    with pytest.raises((AssertionError, ValueError)):
        BUGS[kind](kind, 1)
