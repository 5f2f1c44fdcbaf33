"""Fast paths produce the same responses and state as the general path."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.state import shortcuts
from shoal.runtime.servers.etcd.state.replica import EtcdReplica
from shoal.runtime.servers.etcd.state.requests import decode_answer, encode_request

KEYS = st.sampled_from([b"", b"a", b"a\0", b"b", b"\x01\xff"])
NUMBERS = st.sampled_from([0, 0, 0, 1, 2, 3, 5, 2**40, -1])
SWITCHES = st.sampled_from([False, False, False, True])
CHOICES = st.sampled_from([0, 0, 0, 1, 2, 3, 9])


def messages(kind: Any, **fields: Any) -> st.SearchStrategy[Any]:
    return st.builds(kind, **fields)


PUTS = messages(
    pb.PutRequest,
    key=KEYS,
    value=st.sampled_from([b"", b"x", b"y" * 300]),
    lease=st.sampled_from([0, 0, 7, 8]),
    prev_kv=SWITCHES,
    ignore_value=SWITCHES,
    ignore_lease=SWITCHES,
)
RANGES = messages(
    pb.RangeRequest,
    key=KEYS,
    range_end=st.sampled_from([b"", b"", b"\0", b"b"]),
    limit=NUMBERS,
    revision=NUMBERS,
    sort_order=CHOICES,
    sort_target=CHOICES,
    keys_only=SWITCHES,
    count_only=SWITCHES,
    min_mod_revision=NUMBERS,
)
READS = messages(pb.RangeRequest, key=KEYS)
WRITES = messages(pb.PutRequest, key=KEYS, value=st.binary(max_size=3))
DELETIONS = messages(pb.DeleteRangeRequest, key=KEYS, prev_kv=SWITCHES)
OPERATIONS: Any = st.one_of(
    messages(pb.RequestOp, request_put=st.one_of(PUTS, WRITES)),
    messages(pb.RequestOp, request_put=WRITES),
    messages(pb.RequestOp, request_range=st.one_of(RANGES, READS)),
    messages(pb.RequestOp, request_range=READS),
    messages(pb.RequestOp, request_delete_range=DELETIONS),
    st.just(pb.RequestOp()),
)
COMPARISONS: Any = st.one_of(
    messages(pb.Compare, key=KEYS, target=st.just("MOD"), result=CHOICES, mod_revision=NUMBERS),
    messages(pb.Compare, key=KEYS, target=CHOICES, result=CHOICES, version=NUMBERS),
    messages(pb.Compare, key=KEYS, target=CHOICES, result=CHOICES, create_revision=NUMBERS),
    messages(pb.Compare, key=KEYS, target=CHOICES, range_end=KEYS, lease=NUMBERS),
)


def few(items: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    return st.lists(items, max_size=2)


TXNS = messages(
    pb.TxnRequest,
    compare=st.lists(COMPARISONS, min_size=1, max_size=2),
    success=few(OPERATIONS),
    failure=few(OPERATIONS),
)
# What Kubernetes does.
NAMES = st.sampled_from([b"a", b"b"])
PLAIN_WRITES = messages(
    pb.PutRequest, key=NAMES, value=st.binary(max_size=3), lease=st.sampled_from([0, 0, 7, 8])
)
GUARDS = st.one_of(
    [
        messages(
            pb.Compare,
            key=NAMES,
            target=st.just(target),
            result=st.integers(0, 3),
            **{field: st.integers(0, 3)},
        )
        for target, field in (
            ("MOD", "mod_revision"),
            ("VERSION", "version"),
            ("CREATE", "create_revision"),
        )
    ]
)
GUARDED = messages(
    pb.TxnRequest,
    compare=st.tuples(GUARDS),
    success=st.tuples(messages(pb.RequestOp, request_put=PLAIN_WRITES)),
    failure=st.lists(messages(pb.RequestOp, request_range=READS), max_size=1),
)
REQUESTS: Any = st.one_of(
    st.tuples(st.just("Txn"), GUARDED),
    st.tuples(st.just("Put"), st.one_of(PUTS, WRITES)),
    st.tuples(st.just("Range"), st.one_of(RANGES, READS)),
    st.tuples(st.just("Txn"), TXNS),
    st.tuples(st.just("DeleteRange"), DELETIONS),
)


def run(requests: list[tuple[str, Any]]) -> tuple[list[Any], bytes]:
    """Return the responses to the requests, and the final state."""
    replica = EtcdReplica()
    answers: list[Any] = []
    requests = [("LeaseGrant", pb.LeaseGrantRequest(TTL=60, ID=7)), *requests]
    for number, (method, message) in enumerate(requests):
        request = encode_request(method, "", message.SerializeToString())[1:]
        answer = replica.read(request) if method == "Range" else replica.run(request, 1000 * number)
        if answer[0]:
            answers.append(answer)
        else:
            revision, body = decode_answer(answer)
            answers.append((revision, getattr(pb, f"{method}Response").FromString(body)))
    return answers, replica.snapshot()


@pytest.mark.slow
@given(st.lists(REQUESTS, min_size=1, max_size=12))
def test_fast_paths_give_the_same_responses_and_state(
    requests: list[tuple[str, Any]],
) -> None:
    shorter = run(requests)

    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(shortcuts, "read", lambda *_: None)
        patched.setattr(shortcuts, "put", lambda *_: False)
        patched.setattr(shortcuts, "txn", lambda *_: None)
        longer = run(requests)
    assert shorter == longer
