"""Compiles user-supplied regular expressions with RE2, which matches in linear time.

Consul's regular expressions also use the RE2 syntax.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Any

import re2

_OPTIONS = re2.Options()
_OPTIONS.log_errors = False
_OPTIONS.max_mem = 1 << 20


class BadExpression(ValueError):
    """A string is not a valid regular expression in the RE2 syntax."""


@lru_cache(256)
def compile_expression(text: str) -> Any:
    """Return a compiled expression, whose `search` works like `re.Pattern.search`.

    Raises:
        BadExpression: `text` is not a regular expression.

    >>> compile_expression("^geo-(.*)$").search("geo-web")[1]
    'web'
    """
    try:
        return re2.compile(text, _OPTIONS)
    except UnicodeEncodeError:  # `text` contains an unpaired surrogate
        raise BadExpression("error parsing regexp: invalid UTF-8") from None
    except re2.error as error:
        reason = error.args[0] if error.args else "bad expression"
        message = reason.decode(errors="replace") if isinstance(reason, bytes) else str(reason)
        raise BadExpression(f"error parsing regexp: {message}") from None
