"""Watches the data that templates use, rewrites the target files, and runs their commands."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from attrs import define, frozen

from shoal.base.parsing.text import read_text_file
from shoal.runtime.serf.files import replace
from shoal.runtime.servers.consul.command.client import Client, RequestError
from shoal.runtime.servers.consul.templates.lookups import BYTES, Lookup, request_for
from shoal.runtime.servers.consul.templates.rendering import Template, TemplateFault

#: The quiet period in seconds before files are written, so that a burst of changes causes only one
#: write.
_QUIET: Final = 0.1
#: Seconds to wait after each consecutive failure; the last value is repeated.
_PAUSES: Final = (0.25, 0.5, 1, 2, 5, 10, 30)


@frozen
class Job:
    """A template file, the file to render it to, and the command to run after each change.

    Attributes:
        source: The template's file.
        target: The file to write; None to print the text.
        command: A shell command to run after each write of `target`; "" for none.
    """

    source: Path
    target: Path | None
    command: str = ""


def read_job(text: str) -> Job:
    """Read `SOURCE[:TARGET[:COMMAND]]`.

    >>> read_job("in.j2:out.cfg:kill -HUP 1").command
    'kill -HUP 1'
    """
    source, _, rest = text.partition(":")
    target, _, command = rest.partition(":")
    return Job(Path(source), Path(target) if target else None, command)


@define
class _Work:
    job: Job
    template: Template
    written: str | None = None
    used: frozenset[Lookup] = frozenset()


class Runner:
    """Renders templates to files, and renders them again when their data in Consul changes.

    Args:
        client: Sends requests to the agent.
        jobs: The templates to render, with their target files and commands.

    Raises:
        TemplateFault: A template cannot be read, or is invalid.
    """

    def __init__(self, client: Client, jobs: Sequence[Job]) -> None:
        self._client = client
        self._works = [_Work(job, _load(job.source)) for job in jobs]
        self._is_stale = False
        self._known: dict[Lookup, Any] = {}
        self._watched: set[Lookup] = set()
        self._news = threading.Condition()
        self._version = 0

    def run(self, *, once: bool, report: Callable[[str], None] = lambda _: None) -> int:
        """Render each template to its file, and render again whenever the data in Consul changes.

        Args:
            once: Whether to return as soon as all templates have been rendered with complete data.
            report: Called with a string that lists the missing KV keys that the runner is waiting
                for, such as "key app/host, key app/port".

        Returns:
            The exit code of the last template command that failed, or 0 if no command failed. A
            template's command runs after its file has changed. The method returns only if `once` is
            true.

        Raises:
            TemplateFault: A template cannot be rendered.
            OSError: A file can't be written.
        """
        reported: frozenset[Lookup] = frozenset()
        code = 0
        while True:
            version, known = self._snapshot()
            if self._is_stale:
                self._is_stale = False
                self._load_again()
            missing = frozenset[Lookup]()
            for work in self._works:
                rendered = work.template.render(known, os.environ)
                work.used = rendered.used
                missing |= rendered.missing
                if not rendered.missing and rendered.text != work.written:
                    work.written = rendered.text
                    code = _write(work.job, rendered.text) or code
            self._watch(frozenset().union(*(work.used for work in self._works)))
            if once and not missing:
                return code
            if missing and missing != reported and missing <= known.keys():
                reported = missing
                report(", ".join(sorted(f"{lookup.kind} {lookup.name}" for lookup in missing)))
            self._wait(version)

    def reload(self) -> None:
        """Schedule a reload of the templates; safe to call from a signal handler."""
        with self._news:
            self._is_stale = True
            self._version += 1
            self._news.notify_all()

    def _load_again(self) -> None:
        try:
            self._works = [_Work(work.job, _load(work.job.source)) for work in self._works]
        except TemplateFault as error:
            print(f"template: {error}; keeping the previous templates", file=sys.stderr)

    # --- changes

    def _snapshot(self) -> tuple[int, dict[Lookup, Any]]:
        with self._news:
            return self._version, dict(self._known)

    def _wait(self, version: int) -> None:
        """Wait for a change to the templates' data or for a reload, and then for a quiet period.

        The counter `_version` increases at each data change or reload request. `version` is the
        counter's value at the last rendering. The method returns once the counter has changed and
        has then stayed the same for `_QUIET` seconds.
        """
        with self._news:
            while self._version == version:
                self._news.wait()
        while True:
            version = self._version
            time.sleep(_QUIET)
            if self._version == version:
                return

    def _watch(self, used: frozenset[Lookup]) -> None:
        """Watch exactly the Consul data (`Lookup`s) that the templates currently use.

        Start a watcher thread for each new item in `used`, and stop watching the items that are not
        in `used`.
        """
        with self._news:
            for lookup in self._watched - used:
                self._watched.discard(lookup)
                self._known.pop(lookup, None)
            for lookup in used - self._watched:
                self._watched.add(lookup)
                threading.Thread(target=self._follow, args=(lookup,), daemon=True).start()

    def _follow(self, lookup: Lookup) -> None:
        """Watch the Consul data that `lookup` identifies, for as long as a template uses the data.

        The data, such as one KV key or one service, is read with repeated blocking queries.
        """
        request = request_for(lookup)
        index, failures = 0, 0
        while lookup in self._watched:
            options = dict(request.options) | ({"index": str(index)} if index else {})
            try:
                answer = self._client.ask(
                    "GET", request.path, None, options, timeout=None, may_lack=True
                )
                found = request.read(answer.json)
            except (RequestError, KeyError, TypeError, ValueError) as error:  # or no agent responds
                if not failures:
                    print(f"template: {error}; trying again", file=sys.stderr)
                time.sleep(_PAUSES[min(failures, len(_PAUSES) - 1)])
                failures += 1
                continue
            failures = 0
            index = answer.index if answer.index >= index else 0
            with self._news:
                if lookup in self._watched and (
                    lookup not in self._known or self._known[lookup] != found
                ):
                    self._known[lookup] = found
                    self._version += 1
                    self._news.notify_all()
            if not answer.index:
                time.sleep(_PAUSES[-1])  # without an index there are no blocking queries


def _load(source: Path) -> Template:
    try:
        return Template(read_text_file(source, newline=""), str(source))
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        raise TemplateFault(f"{source}: {reason}") from None


def _write(job: Job, text: str) -> int:
    """Write the rendered template `text` to `job.target`, and then run `job.command`.

    Return the command's exit code, or 0 if there is no command. If the file already contains
    `text`, do nothing and return 0. If `job.target` is None, print `text` and return 0.
    """
    data = text.encode(errors=BYTES)
    if job.target is None:
        sys.stdout.flush()
        sys.stdout.buffer.write(data)
        sys.stdout.buffer.flush()
        return 0
    job.target.parent.mkdir(parents=True, exist_ok=True)
    if job.target.exists() and job.target.read_bytes() == data:
        return 0
    mode = job.target.stat().st_mode & 0o777 if job.target.exists() else 0o644
    replace(job.target, data, mode)
    if not job.command:
        return 0
    # The operator supplies this command, and no cluster data is substituted into it.
    code = subprocess.run(job.command, shell=True, check=False).returncode  # noqa: S602
    if code:
        print(f"template: {job.command!r} exited with code {code}", file=sys.stderr)
    return code
