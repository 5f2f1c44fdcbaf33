"""String validation with Consul's error messages, and password redaction."""

from __future__ import annotations

import re
from typing import Final

#: Matches the part of a URL before the password. A `[` starts an IPv6 address, not a user name.
_SCHEME_AND_USER: Final = r"(^\s*\w+://(?!\[)[^/?#:]*:)"
_PASSWORD: Final = re.compile(_SCHEME_AND_USER + r"[^/?#]*@")
_POSSIBLE_PASSWORD: Final = re.compile(_SCHEME_AND_USER + r".*@", re.DOTALL)


def without_password(text: str, *, is_well_formed: bool = False) -> str:
    """Replace the password with `***` if `text` begins like `http://user:password@`.

    A password that is not percent-encoded may contain `/`, `?` or `#`, so everything up to the last
    `@` is replaced. If `is_well_formed` is true, an `@` in the path or query is ignored instead.

    >>> without_password("http://user:se/cret@web/"), without_password("a:b@web")
    ('http://user:***@web/', 'a:b@web')
    >>> without_password("http://user:secret@web/@me", is_well_formed=True)
    'http://user:***@web/@me'
    """
    return (_PASSWORD if is_well_formed else _POSSIBLE_PASSWORD).sub(r"\1***@", text)


def check_uuid(text: str) -> str | None:
    """Return Consul's error message if `text` is not a UUID, and otherwise None.

    The check is lenient: the positions of the hyphens do not matter.

    >>> check_uuid("nonsense")
    'index error: UUID must be 36 characters'
    """
    if len(text) != 36:
        return "index error: UUID must be 36 characters"
    if (hyphens := text.count("-")) > 4:
        return f'index error: UUID should have maximum of 4 "-"; got {hyphens}'
    digits = text.replace("-", "")
    if len(digits) % 2:
        return "index error: UUID (without hyphens) must be even length"
    if wrong := next((digit for digit in digits if digit not in "0123456789abcdefABCDEF"), ""):
        return (
            f"index error: Invalid UUID: encoding/hex: invalid byte: U+{ord(wrong):04X} {wrong!r}"
        )
    return None
