"""Pages at a past revision, compared with what the store returned at that revision."""

from random import Random

import pytest
from attrs import evolve

from kvstore import Delete, Put, Range, Store


def test_a_page_at_a_revision_equals_the_page_that_was_read_then(seed):
    rng, store, reads = Random(seed), Store(), []
    keys = [f"{folder}/{number}" for folder in ("a", "b", "\0c") for number in range(8)]
    for step in range(300):
        key = rng.choice(keys)
        store.apply(Put(key, b"%d" % step) if rng.random() < 0.6 else Delete(key))
        read = Range(
            rng.choice(["", "a/", "b/", "\0c/"]),
            limit=rng.choice([None, 1, 3, 2**63 - 1]),
            after=rng.choice([None, rng.choice(keys)]),
            descending=rng.random() < 0.5,
        )
        reads.append((evolve(read, revision=store.revision), store.query(read)))
        read, then = rng.choice(reads[-40:])
        now = store.query(read)

        assert (now.entries, now.count, now.next) == (then.entries, then.count, then.next)


@pytest.mark.parametrize("limit", [None, 2100])
@pytest.mark.parametrize("fit", [511, 512, 2048, 2200])
def test_a_page_has_all_the_entries_that_fit(fit, limit):
    store = Store()
    for number in range(2200):
        store.apply(Put(f"{number:04}"))

    page = store.query(Range("", max_bytes=4 * fit, limit=limit))

    size = min(fit, limit or fit)
    assert (len(page.entries), page.count, page.more) == (size, 2200, size < 2200)
