"""A Griffe extension that shows the doctests in docstrings as code, and omits pytest's marker."""

import re

import griffe

DOCTEST = re.compile(r"^>>> .*(?:\n.+)*", re.MULTILINE)
MARKER = re.compile(r"\n+`PYTEST_DONT_REWRITE`.*")


class FenceDoctests(griffe.Extension):
    """Puts each doctest into a fenced code block."""

    def on_instance(self, *, obj: griffe.Object, **_: object) -> None:
        """Rewrite the docstring of a module, class, function or attribute."""
        if obj.docstring:
            obj.docstring.value = MARKER.sub("", obj.docstring.value)
        if obj.docstring and "```" not in obj.docstring.value:
            obj.docstring.value = DOCTEST.sub(r"```pycon\n\g<0>\n```", obj.docstring.value)
