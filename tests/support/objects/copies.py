"""Copies of a class, as another release defines it."""

from shoal.runtime.node.objects.state_codec import StateCodec


def copy(value, cls=None):
    codec = StateCodec(type(value))
    data = memoryview(b"".join(codec.encode(value)))
    return StateCodec(cls or type(value)).decode(codec.version, data, (), codec.shared(value))
