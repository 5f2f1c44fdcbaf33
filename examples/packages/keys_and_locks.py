"""`kvstore` alone: compare-and-set, a watch, and a lock that ends with its session.

The store has no clock. Each command carries the time, in milliseconds.
"""

from argparse import ArgumentParser

import kvstore as kv

store = kv.Store()
watches = kv.Watches(store)
watch = watches.watch(kv.WatchSpec(prefix="web/", actor=kv.UNRESTRICTED), 0.0)


def apply(title: str, command: kv.Command, now: int) -> int:
    applied = store.apply(command, now=now)
    print(f"{title}: {'done' if applied.ok else applied.result}")
    watches.publish(applied)
    if isinstance(batch := watches.poll(watch), kv.WatchBatch):
        for event in batch.events:
            print(f"  the watch reports: {event.kind} {event.key} at revision {event.revision}")
    return applied.index


if __name__ == "__main__":
    ArgumentParser(description=__doc__).parse_args()
    revision = apply("set the port", kv.Put("web/port", b"80"), now=1_000)
    apply("change it if unchanged", kv.Put("web/port", b"81", cas=revision), now=1_000)
    apply("try that again", kv.Put("web/port", b"82", cas=revision), now=1_000)

    apply(
        "open session a for 10 s", kv.SessionOpen("a", ttl=kv.seconds(10), lock_delay=0), now=2_000
    )
    apply("open session b for 60 s", kv.SessionOpen("b", ttl=kv.seconds(60)), now=2_000)
    apply("a takes the lock", kv.Lock("job", "a"), now=2_000)
    apply("b takes the lock", kv.Lock("job", "b"), now=3_000)
    apply("let 10 s pass", kv.Tick(), now=13_000)
    apply("b takes the lock", kv.Lock("job", "b"), now=13_000)
