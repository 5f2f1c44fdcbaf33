"""The rows of a watch's events."""

import msgpack

import kvstore as kv
from kvstore.change import Cause, Event
from kvstore.codec.events import read_event, write_event


def test_a_ttl_keeps_its_unit():
    entry = kv.Store().apply(kv.Put("a", b"", ttl=kv.seconds(5)), now=0).result.entry
    event = Event("put", "a", entry.mod_revision, entry, None, Cause.COMMAND)

    received = read_event(msgpack.unpackb(msgpack.packb(write_event(event))))

    assert received == event
    assert type(received.entry.ttl) is kv.Milliseconds
