"""Compares the watches, leases and limits of the etcd dialect with a real etcd."""

from __future__ import annotations

from contextlib import closing
from random import Random

import pytest

from kvstore.dialects.etcd import Etcd
from kvstore.dialects.etcd.messages import (
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
    WatchResponse,
)
from kvstore.dialects.etcd.requests import MESSAGE_SIZE_MAX, REQUEST_SIZE_MAX
from kvstore.dialects.etcd.watches import WatchStream
from tests.interop import servers
from tests.interop.agents import until
from tests.interop.real_etcd import RealEtcd
from tests.support.etcd_outcomes import call, outcome

pytestmark = pytest.mark.interop

KEYS = (b"a", b"a/b", b"b", b"c")


def polled(stream: WatchStream) -> list[WatchResponse]:
    return list(iter(stream.poll, None))


def written(rng: Random) -> RequestOp:
    """Return a write, or a transaction of several."""
    puts = [PutRequest(key, rng.choice((b"1", b"2"))) for key in rng.sample(KEYS, 2)]
    delete = DeleteRangeRequest(rng.choice(KEYS), rng.choice((b"", b"b")))
    return rng.choice((puts[0], puts[0], delete, TxnRequest(success=tuple(puts))))


@pytest.mark.parametrize("poll_each", [True, False])
def test_a_live_watch_receives_the_same_responses(
    etcd: servers.Etcd, seed: int, poll_each: bool
) -> None:
    """Headers, grouping and previous values included, however late ours is polled."""
    rng = Random(seed)
    for _ in range(4):
        ours = Etcd()
        request = WatchCreateRequest(
            rng.choice(KEYS), rng.choice((b"", b"\0")), prev_kv=rng.random() < 0.5
        )
        stream, actual, expected = ours.watch(), [], []
        stream.create(request)
        prompt = ours.watch()
        prompt.create(request)
        with closing(RealEtcd(etcd)) as real, closing(real.follow(request)) as answers:
            assert next(answers) == stream.poll() == prompt.poll()
            for _ in range(12):
                write = written(rng)
                assert call(ours, write) == real.call(write)
                if poll_each:
                    actual += polled(stream)
                elif rng.random() < 0.2 and ours.revision > max(1, ours.compacted_revision):
                    # What etcd has not sent before a compaction loses its previous values.
                    expected += [next(answers) for _ in polled(prompt)]
                    assert ours.compact(ours.revision) == real.compact(ours.revision)
            # The last change shows that no other event preceded it.
            last = PutRequest(request.key, b"last")
            assert call(ours, last) == real.call(last)
            actual += polled(stream)
            assert actual == expected + [next(answers) for _ in actual[len(expected) :]]


@pytest.mark.parametrize("start", [-1, -2, -9, 1, 2, 3])
def test_a_watch_that_begins_too_early_ends_the_same_way(etcd: servers.Etcd, start: int) -> None:
    ours, request = Etcd(), WatchCreateRequest(b"a", start_revision=start)
    with closing(RealEtcd(etcd)) as real:
        for _ in range(3):
            assert call(ours, PutRequest(b"a")) == real.call(PutRequest(b"a"))
        assert ours.compact(3) == real.compact(3)
        stream = ours.watch()
        stream.create(request)

        assert polled(stream) == list(real.watch(request, ours.revision))


def test_leases_that_end_together_have_a_revision_each(etcd: servers.Etcd) -> None:
    ours = Etcd()
    with closing(RealEtcd(etcd)) as real:
        for lease, key in enumerate((b"a", b"b", b"c"), 1):
            assert ours.lease_grant(2, lease, now=0) == real.lease_grant(2, lease)
            put = PutRequest(key, lease=lease)
            assert call(ours, put) == real.call(put)

        assert len(ours.tick(2_000)) == 3
        everything = RangeRequest(b"a", b"\0", count_only=True)
        until(lambda: not real.call(everything).count)  # type: ignore[union-attr]

        assert call(ours, everything) == real.call(everything)


def test_only_an_idle_watch_receives_progress_notifications(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    option = "--experimental-watch-progress-notify-interval=300ms"
    server = servers.Etcd(tmp_path_factory.mktemp("progress"), option)
    try:
        request = WatchCreateRequest(b"a", progress_notify=True)
        ours = Etcd(progress_interval=300)
        ours.tick(0)
        stream = ours.watch()
        stream.create(request)
        with closing(RealEtcd(server)) as real, closing(real.follow(request)) as answers:
            assert next(answers) == stream.poll()
            expected = [next(answers), next(answers)]
        for now in (300, 600):
            ours.tick(now)
            assert stream.poll() == expected.pop(0)
    finally:
        server.kill()


def nested(depth: int) -> RequestOp:
    request: RequestOp = PutRequest(b"a", b"1")
    for _ in range(depth):
        request = TxnRequest(success=(request,))
    return request


@pytest.mark.parametrize(
    "request_",
    [
        nested(128),
        nested(129),
        PutRequest(b"k" * 70_000),
        PutRequest(b"k" * (REQUEST_SIZE_MAX - 60)),
        PutRequest(b"a", bytes(REQUEST_SIZE_MAX - 60)),
        PutRequest(b"a", bytes(REQUEST_SIZE_MAX - 10)),
        PutRequest(b"a", bytes(MESSAGE_SIZE_MAX - 60)),
        PutRequest(b"a", bytes(MESSAGE_SIZE_MAX)),
        RangeRequest(b"k" * (MESSAGE_SIZE_MAX - 60)),
        RangeRequest(b"k" * MESSAGE_SIZE_MAX),
        TxnRequest(success=(RangeRequest(b"k" * REQUEST_SIZE_MAX),)),
        TxnRequest(success=(PutRequest(b"k", bytes(REQUEST_SIZE_MAX)),)),
    ],
    ids=lambda request: type(request).__name__,
)
def test_a_request_has_etcds_limits(etcd: servers.Etcd, request_: RequestOp) -> None:
    ours = Etcd()
    with closing(RealEtcd(etcd)) as real:
        expected = outcome(lambda: real.call(request_))
        actual = outcome(lambda: call(ours, request_))

    if isinstance(expected, tuple):
        assert isinstance(actual, tuple), actual
        # The size that gRPC names has the corner's prefix in it.
        assert actual[0] == expected[0]
        assert actual[1].split("(")[0] == expected[1].split("(")[0]
    else:
        assert actual == expected
