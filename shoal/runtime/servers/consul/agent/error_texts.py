"""Agent error messages, worded as in Consul."""

from __future__ import annotations

from collections.abc import Mapping

from shoal.errors import OWN_ADDRESS


class ConfigurationError(Exception):
    """The agent's configuration is invalid; the message uses Consul's wording where possible."""


def several(*errors: str) -> str:
    r"""Format several errors as one message, as Consul does.

    >>> several("a", "b")
    '2 errors occurred:\n\t* a\n\t* b\n\n'
    """
    head = "1 error occurred:" if len(errors) == 1 else f"{len(errors)} errors occurred:"
    return "\n\t* ".join((head, *errors)) + "\n\n"


def not_joined(reasons: Mapping[str, str]) -> str:
    """Return the error message for a failed join; "" if every address was the agent's own.

    Args:
        reasons: The failure reason for each address that was tried.

    >>> not_joined({"10.0.0.1:8301": OWN_ADDRESS})
    ''
    """
    for where, why in reasons.items():
        if why != OWN_ADDRESS:
            host = where.rpartition(":")[0].strip("[]")
            reason = "connection refused" if why == "unreachable" else why
            return several(f"Failed to join {host}: dial tcp {where}: connect: {reason}")
    return ""
