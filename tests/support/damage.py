"""Ways to damage a data directory."""

from __future__ import annotations

from tests.support.nodes import node, play


def _content(data):
    """Return the size without the zeros that a crash leaves after the last record."""
    return len(data.rstrip(b"\0"))


def _flipped(data):
    at = _content(data) // 2
    return data[:at] + bytes(byte ^ 4 for byte in data[at : at + 1]) + data[at + 1 :]


#: A file's content after the damage, given its content and an older one; None deletes the file.
DAMAGE = {
    "bit flipped": lambda data, _: _flipped(data),
    "truncated": lambda data, _: data[: _content(data) // 2],
    "zeroed": lambda data, _: bytes(len(data)),
    "deleted": lambda *_: None,
    "older copy": lambda data, older: data if older is None else older,
}


def damage(file, kind, older=None):
    data = DAMAGE[kind](file.read_bytes(), older)
    if data is None:
        file.unlink()
    else:
        file.write_bytes(data)


def raft_of(server):
    return server.machine.store.raft


def keys_of(path):
    keys = []

    async def story():
        async with node("n1", path) as server:
            keys.extend(await server.keys())

    play(story)
    return keys
