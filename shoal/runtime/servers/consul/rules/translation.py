"""Substitutes WAN addresses for the LAN addresses in a response from another datacenter."""

from __future__ import annotations

from typing import Any


def translated(value: Any) -> Any:
    """Return a copy of a response in which nodes and services use their WAN addresses, if any.

    >>> translated({"Node": "a", "Address": "10.0.0.1", "TaggedAddresses": {"wan": "198.18.0.1"}})
    {'Node': 'a', 'Address': '198.18.0.1', 'TaggedAddresses': {'wan': '198.18.0.1'}}
    """
    if isinstance(value, list):
        return [translated(item) for item in value]
    if not isinstance(value, dict):
        return value
    result = {name: translated(item) for name, item in value.items()}
    for prefix in ("", "Service"):
        # User data, such as `Meta`, can have a key of the same name with a value of another type.
        tagged = value.get(f"{prefix}TaggedAddresses")
        wide = tagged.get("wan") if isinstance(tagged, dict) else None
        if isinstance(wide, str):
            result[f"{prefix}Address"] = wide
        elif isinstance(wide, dict) and "Address" in wide and "Port" in wide:
            result |= {f"{prefix}Address": wide["Address"], f"{prefix}Port": wide["Port"]}
    return result
