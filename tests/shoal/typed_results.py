"""The result types that mypy and pyright must infer. This code never runs."""

from typing import assert_type

import kvstore as kv
import shoal
import shoal.sync
from kvstore import AnswerTooLarge, Refusal


def with_a_store(store: kv.Store, anything: kv.Command, read: kv.Get | kv.Range) -> None:
    applied = store.apply(kv.Put("key", b"value"), now=0)
    assert_type(applied.result, kv.PutOk | AnswerTooLarge | Refusal)
    if not isinstance(applied.result, Refusal | AnswerTooLarge):
        assert_type(applied.result.entry, kv.Entry)
    assert_type(store.query(kv.Get("key")), kv.GetOk | AnswerTooLarge | Refusal)
    assert_type(store.read(kv.Range("key")), kv.RangeOk | AnswerTooLarge | Refusal)
    with_any_command(applied, store.read(read))
    with_any_command(store.apply(anything), store.query(anything))


def with_any_command(applied: kv.Applied, _: kv.Result) -> None:
    assert_type(applied.result, kv.Result)


async def with_asyncio(store: shoal.DriverCoordinator, node: shoal.Node) -> None:
    assert_type(await store.execute(kv.SessionOpen()), kv.SessionOk | AnswerTooLarge | Refusal)
    assert_type(await store.read(kv.Count("key")), kv.CountOk | AnswerTooLarge | Refusal)
    assert_type(await node.execute(kv.Txn()), kv.TxnOk | AnswerTooLarge | Refusal)
    assert_type(await node.read(kv.Get("key")), kv.GetOk | AnswerTooLarge | Refusal)


def with_threads(store: shoal.sync.DriverCoordinator) -> None:
    assert_type(store.execute(kv.Increment("key")), kv.PutOk | AnswerTooLarge | Refusal)
    assert_type(store.read(kv.Keys()), kv.KeysOk | AnswerTooLarge | Refusal)
