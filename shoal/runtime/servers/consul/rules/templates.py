"""Templates of prepared queries, with variables such as `${name.suffix}` and `${match(1)}`.

Source: Consul agent/consul/prepared_query/template.go.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from shoal.runtime.servers.consul.rules.expressions import BadExpression, compile_expression

_HOLE: Final = re.compile(r"\$\{([^{}]*)\}")
_MATCH: Final = re.compile(r"match\(\s*(\d+)\s*\)")
_NAMES: Final = ("name.full", "name.prefix", "name.suffix", "agent.segment")


class BadTemplate(ValueError):
    """A prepared query template is invalid; the error message follows Consul's wording."""


def check_template(query: Mapping[str, Any]) -> None:
    """Reject a prepared query whose template cannot be rendered.

    Raises:
        BadTemplate: The template cannot be rendered.
    """
    kind, expression = query["Template"]["Type"], query["Template"]["Regexp"]
    if kind != "name_prefix_match":
        raise BadTemplate(f"Bad Template.Type '{kind}'")
    try:
        compile_expression(expression)
    except BadExpression as error:
        raise BadTemplate(f"Bad Regexp: {error}") from None
    render(query, query["Name"])


def render(query: Mapping[str, Any], name: str) -> dict[str, Any]:
    """Render the prepared query template `query` for the requested query name `name`.

    Return a copy of `query` in which the `${...}` variables in the `Service` field are replaced.
    `name` must begin with `query["Name"]`.

    Raises:
        BadTemplate: The template has an unknown variable, or a malformed `${...}` expression.

    >>> service = {"Service": "${name.suffix}", "Tags": ["${match(1)}"]}
    >>> template = {"Regexp": "^geo-(.)", "RemoveEmptyTags": False}
    >>> render({"Name": "geo-", "Template": template, "Service": service}, "geo-web")["Service"]
    {'Service': 'web', 'Tags': ['w']}
    """
    template = query["Template"]
    found = compile_expression(template["Regexp"]).search(name) if template["Regexp"] else None
    prefix = query["Name"]
    known = {
        "name.full": name,
        "name.prefix": prefix,
        "name.suffix": name[len(prefix) :],
        "agent.segment": "",
    }

    def fill(text: str, path: str) -> str:
        if "${" in _HOLE.sub("", text):
            raise BadTemplate(f"Bad format '{text}' in {path}: parse error: syntax error")

        def value(hole: re.Match[str]) -> str:
            inside = hole[1].strip()
            if inside in _NAMES:
                return str(known[inside])
            if (asked := _MATCH.fullmatch(inside)) is not None:
                number = int(asked[1])
                groups = () if found is None else (found[0], *found.groups())
                return str(groups[number] or "") if number < len(groups) else ""
            reason = f"1:{hole.start(1) - hole.start() + 1}: unknown variable accessed: {inside}"
            raise BadTemplate(f"Bad evaluation for '{text}' in {path}: {reason}")

        return _HOLE.sub(value, text)

    service = _filled(query["Service"], "Service", fill)
    if template["RemoveEmptyTags"] and service["Tags"] is not None:
        service["Tags"] = [tag for tag in service["Tags"] if tag]
    return {**query, "Service": service}


def _filled(value: Any, path: str, fill: Callable[[str, str], str]) -> Any:
    if isinstance(value, str):
        return fill(value, path)
    if isinstance(value, list):
        return [_filled(item, f"{path}[{place}]", fill) for place, item in enumerate(value)]
    if isinstance(value, dict):
        return {name: _filled(item, f"{path}.{name}", fill) for name, item in value.items()}
    return value
