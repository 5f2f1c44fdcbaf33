"""The incremental digest of the tables, compared with a digest of the exported rows."""

import pickle
from random import Random

import kvstore as kv
from kvstore.state.digest import LEFT_OUT, header_hash, rows_hash, total


def exported_digest(store):
    with store.view() as view:
        parts = (rows_hash(name, rows) for name, rows in view.batches() if name not in LEFT_OUT)
        return total(header_hash(view.header), *parts)


def test_the_digest_equals_that_of_the_exported_rows(seed):
    rng, store = Random(seed), kv.Store()
    for now in range(0, 40_000, 100):
        name, ttl = f"n{rng.randrange(16)}", rng.choice([None, kv.seconds(10), kv.seconds(20)])
        commands = [
            kv.Put(name, b"%d" % now, ttl=ttl),
            kv.Create(f"{name}/", sequence="counter"),
            kv.SessionOpen(id=name, ttl=ttl),
            kv.SessionRenew((name,)),
            kv.SetToken(kv.Token(name, f"secret {now}")),
            rng.choice(
                [kv.DeleteRange(name), kv.SessionClose(name), kv.DropToken(name), kv.Tick()]
            ),
        ]
        store.apply(rng.choice(commands), now=now)
        if rng.random() < 0.15:
            assert store.digest() == exported_digest(store)


def test_a_digest_that_is_never_repeated_retains_no_ended_sessions():
    def size(count):
        store = kv.Store()
        store.digest()
        for _ in range(count):
            store.apply(kv.SessionClose(store.apply(kv.SessionOpen()).result.session.id))
        return len(pickle.dumps(store))

    assert size(500) < size(5) + 100
