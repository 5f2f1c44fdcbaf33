"""A `Replica` that a test calls as `raft.statemachine` does."""

import kvstore as kv


class Driven(kv.Replica):
    index = 0

    def write(self, command, now=0.0, actor=None):
        self.index += 1
        data = command if isinstance(command, bytes) else kv.encode_command(command, actor=actor)
        return kv.decode_result(self.apply(self.index, data, now=now))

    def read(self, command, actor=None):
        return kv.decode_result(self.query(kv.encode_command(command, actor=actor)))

    def reach_deadline(self):
        self.index += 1
        self.expire(self.index, self.next_deadline())

    def install(self, other):
        self.restore(other.snapshot())
        self.index = other.index
        return self

    def watch(self, **options):
        return self.watches.watch(kv.WatchSpec(prefix="w/", **options), 0.0)

    def keys_seen(self):
        return [event.key for batch in self.watches.drain(0.0) for event in batch.events]


def at_level(level, *commands):
    """Return a replica at this level, in which the commands have succeeded."""
    replica = Driven()
    replica.raise_feature_level(level)
    for command in commands:
        assert (result := replica.write(command)), result
    return replica
