"""A `Compressor` compresses only what has changed, and its results stay small and correct."""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from memberlist.wire import compressor, lzw
from memberlist.wire.compressor import Compressor
from tests.support.released_packages import released


def record(rng):
    return b"role=node dc=dc1 build=1.20.1 id=%x name=ip-10-0-%d;" % (
        rng.getrandbits(64),
        rng.randrange(10_000),
    )


def records(rng, count):
    return [record(rng) for _ in range(count)]


@pytest.fixture
def work(monkeypatch):
    """The sizes of the texts that a `Compressor` has passed to LZW."""
    sizes = []

    def counted(text):
        sizes.append(len(text))
        return lzw.compress_blocks(text)

    monkeypatch.setattr(compressor, "compress_blocks", counted)
    return sizes


def check(data, parts):
    text = b"".join(parts)
    assert lzw.decompress(data, len(text)) == text


@pytest.mark.parametrize("size", [0, 1, 2, 3, 254, 255, 256, 767, 1791, 3837, 3838, 3839])
def test_a_block_may_end_at_any_width_of_the_codes(size):
    # No pair of neighbours is repeated, so each byte takes one code.
    text = b"".join(bytes((low, high)) for low in range(10) for high in range(low + 1, 256))[:size]

    check(lzw.join_blocks(lzw.compress_blocks(text) * 2), [text, text])


def test_each_block_holds_its_own_text():
    text = b"".join(records(Random(1), 1000))

    *full, last = lzw.compress_blocks(text)

    assert {len(block.data) for block in full} == {lzw.BLOCK_SIZE}
    assert b"".join(block.text for block in (*full, last)) == text
    for block in (*full, last):
        check(lzw.join_blocks([block]), [block.text])


@pytest.mark.parametrize("place", [0, 1000, 2000])
@pytest.mark.parametrize(("removed", "added"), [(0, 1), (1, 0), (1, 1)])
def test_only_the_block_of_a_change_is_compressed_again(place, removed, added, work):
    rng, kept = Random(1), Compressor()
    items = records(rng, 2001)
    kept.compress([b"".join(items)])
    items[place : place + removed] = records(rng, added)
    work.clear()

    parts = [b"".join(items)]
    check(kept.compress(parts), parts)

    assert sum(work) < len(parts[0]) / 4


def test_blocks_that_have_changed_places_are_sent_in_their_new_order():
    kept, text = Compressor(), b"".join(records(Random(1), 1500))
    kept.compress([text])
    first, second, *rest = (block.text for block in lzw.compress_blocks(text))
    parts = [b"".join((second, first, *rest))]

    check(kept.compress(parts), parts)


def test_blocks_are_found_after_a_long_run_of_changes(work, monkeypatch):
    monkeypatch.setattr(compressor, "_SHIFT_MAX", 100)
    kept, text = Compressor(), b"".join(records(Random(1), 2000))
    kept.compress([text])
    work.clear()

    kept.compress([text[:30_000].upper() + text[30_000:]])

    assert sum(work) < len(text) / 2


def test_appended_records_are_merged_into_full_blocks(work):
    rng, kept = Random(1), Compressor()
    text = b"".join(records(rng, 2000))
    kept.compress([text])
    work.clear()

    for _ in range(40):
        text += record(rng)
        data = kept.compress([text])

    assert sum(work) < 2 * len(text)
    assert len(data) < 1.02 * len(lzw.compress(text))


@pytest.mark.slow
def test_a_message_is_compressed_again_before_short_blocks_enlarge_it(work):
    kept, text = Compressor(), b"".join(records(Random(1), 3000))
    kept.compress([text])
    blocks = [block.text for block in lzw.compress_blocks(text)]
    halved = b"".join(
        block if index % 2 else block[: len(block) // 2] for index, block in enumerate(blocks)
    )

    assert len(kept.compress([halved])) < 1.002 * len(lzw.compress(halved))


def test_a_message_with_many_changes_is_compressed_once(work):
    rng, kept = Random(1), Compressor()
    text = b"".join(records(rng, 2000))
    kept.compress([text])
    blocks = [block.text for block in lzw.compress_blocks(text)]
    changed = b"".join(
        b"".join(records(rng, 100)) + block[100:] if index % 3 else block
        for index, block in enumerate(blocks)
    )
    work.clear()

    kept.compress([changed])

    assert sum(work) == len(changed)


@pytest.mark.slow
@given(st.integers(0, 2**32))
def test_any_series_of_messages_is_decoded_by_this_release_and_the_last(seed_):
    rng, kept = Random(seed_), Compressor()
    old = released("memberlist", "wire.lzw").wire.lzw
    fillers = (lambda: b"".join(records(rng, 20)), lambda: rng.randbytes(500), lambda: bytes(3000))
    parts = [[rng.choice(fillers)() for _ in range(rng.randrange(25))] for _ in range(3)]
    for _ in range(6):
        items = rng.choice(parts)
        at = rng.randint(0, len(items))
        items[at : at + rng.randrange(3)] = [rng.choice(fillers)()] * rng.randrange(3)
        texts = [b"".join(items) for items in parts]

        data = kept.compress(texts)

        check(data, texts)
        assert old.decompress(data, 1 << 30) == b"".join(texts)
