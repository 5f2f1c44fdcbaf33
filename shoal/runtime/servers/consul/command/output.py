"""Escapes control characters in untrusted text before it reaches the user's terminal.

Names, descriptions, values, error messages and the output of remote commands all come from the
cluster, and are therefore untrusted. This module does not escape output to a file or a pipe,
because other programs may parse that output.
"""

from __future__ import annotations

import codecs
import io
import re
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout
from typing import Any, Final, TextIO

from shoal.base.parsing.text import printable

#: Matches C0 and C1 control characters except tab and line endings, and bidirectional overrides.
_CONTROLS: Final = re.compile(
    r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]|\r(?!\n)"
)


class _Escaping(io.RawIOBase):
    """A binary stream that escapes control characters and invalid bytes for a terminal."""

    name = "<terminal>"

    def __init__(self, terminal: TextIO) -> None:
        self._terminal = terminal
        self._decoder = codecs.getincrementaldecoder("utf-8")("backslashreplace")

    def writable(self) -> bool:
        return True

    def isatty(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._terminal.fileno()

    def write(self, data: Any) -> int:
        self._show(self._decoder.decode(bytes(data)))
        return len(data)

    def close(self) -> None:
        if not self.closed and (rest := self._decoder.decode(b"", final=True)):
            self._show(rest)
        super().close()

    def _show(self, text: str) -> None:
        self._terminal.write(_CONTROLS.sub(lambda found: printable(found[0]), text))
        self._terminal.flush()


@contextmanager
def escaping_terminals() -> Iterator[None]:
    """Escape control characters on standard output and standard error during a `with` block.

    A stream that is not a terminal is left unchanged.
    """
    with ExitStack() as stack:
        for stream, redirect in ((sys.stdout, redirect_stdout), (sys.stderr, redirect_stderr)):
            if stream is not None and stream.isatty():
                escaped = io.TextIOWrapper(
                    _Escaping(stream), "utf-8", "backslashreplace", write_through=True
                )
                stack.enter_context(redirect(stack.enter_context(escaped)))
        yield
