"""Apply log entries from standard input, one per line in hexadecimal, and print each result.

This is a separate program so that `test_python_versions.py` can compare it across Python versions.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from hashlib import sha256

from raft.statemachine.replicated.state import CannotApply
from shoal.runtime.node.state.replica import Replica
from shoal.runtime.node.wire.messages import encode_reply


def trace(entries: Iterable[bytes]) -> Iterator[str]:
    """Yield the result of each entry, then the state's digest and the snapshot's hash."""
    replica = Replica()
    for index, entry in enumerate(entries, 1):
        try:
            answer = replica.apply(index, entry)
        except CannotApply as error:  # an entry of a later release
            yield str(error)
            continue
        yield "" if answer is None else sha256(encode_reply(index, answer)).hexdigest()[:16]
        if not index % 50:
            yield f"digest {replica.digest}"
    yield f"digest {replica.digest}"
    yield f"snapshot {sha256(replica.snapshot()).hexdigest()}"


if __name__ == "__main__":
    for told in trace(map(bytes.fromhex, sys.stdin)):
        print(told)
