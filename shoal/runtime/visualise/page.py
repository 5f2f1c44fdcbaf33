"""Builds a self-contained HTML page that replays recorded simulation runs.

The page contains only ASCII characters, so it can be saved in any ASCII-compatible encoding.
"""

from __future__ import annotations

import html
import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from shoal.runtime.visualise.film import Film, Record, Stage
from shoal.runtime.visualise.sentences import explain

#: The fields that the page's script reads from message records (`_OF_MESSAGES`) and from all other
#: records (`_OF_OTHERS`).
_OF_MESSAGES = frozenset({"time", "node", "kind", "type", "to", "arrives"})
_OF_OTHERS = _OF_MESSAGES | {
    *("sides", "rule", "why", "median", "place", "member", "since", "timeout", "health"),
    *("role", "term", "commit", "log", "members", "due", "event_time", "query_time"),
}


def page(films: Sequence[Film]) -> str:
    """Return an HTML page that plays the given replays.

    Args:
        films: The replays; if there are several, the page has a menu.

    Raises:
        ValueError: The replays have no records.
    """
    if not any(stage.records for film in films for stage in film.stages):
        raise ValueError("there are no records, so there is nothing to replay")
    data = json.dumps([_film(film) for film in films], separators=(",", ":"))
    parts = {
        "title": html.escape(films[0].title),
        "style": _part("page.css"),
        # Escape the data, so that no string in it can close the enclosing HTML element.
        "data": data.replace("<", "\\u003c"),
        "script": _part("page.js"),
    }
    first, *rest = _part("page.html").split("@")
    # The template's placeholders have the form `@name@`; other text between `@` signs is kept.
    pieces = [first, *(parts.get(piece, piece) for piece in rest)]
    return "".join(pieces).encode("ascii", "xmlcharrefreplace").decode("ascii")


def _part(name: str) -> str:
    return Path(__file__).with_name(name).read_text(encoding="utf-8")


def _film(film: Film) -> Record:
    """Convert a replay to the JSON structure that the page's JavaScript reads.

    A trace record may have a one-sentence description, which the function `explain` generates. The
    result stores each distinct sentence once, in the list `words`. A record refers to its sentence
    by the index in that list.
    """
    words: dict[str, int] = {}
    stages = [_stage(stage, words) for stage in film.stages]
    return {
        "name": film.name,
        "seed": film.seed,
        "nodes": film.nodes,
        "title": film.title or film.name,
        "about": film.about,
        "source": film.source,
        "speed": film.speed,
        "stages": stages,
        "words": list(words),
    }


def _stage(stage: Stage, words: dict[str, int]) -> Record:
    records = []
    for record in stage.records:
        used = _OF_MESSAGES if record["kind"] == "message" else _OF_OTHERS
        shown = {key: _short(value) for key, value in record.items() if key in used}
        if sentence := explain(record):
            shown["says"] = words.setdefault(sentence, len(words))
        records.append(shown)
    return {"title": stage.title, "records": records}


def _short(value: Any) -> Any:
    """Round a float to five decimal places; return any other value unchanged."""
    return round(value, 5) if isinstance(value, float) else value
