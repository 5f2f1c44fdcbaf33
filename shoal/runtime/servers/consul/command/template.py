"""`shoal consul template`: renders files from services and keys."""

from __future__ import annotations

import signal
import sys
import threading
from typing import Final

from shoal.base.platforms import SIGHUP
from shoal.runtime.servers.consul.command.line import Command, CommandError, Line, Option
from shoal.runtime.servers.consul.templates.rendering import TemplateFault
from shoal.runtime.servers.consul.templates.running import Runner, read_job


def template(line: Line) -> int:
    """Write files from templates, and keep them up to date unless `-once` is given."""
    jobs = [read_job(text) for text in (*line.values.get("template", ()), *line.rest)]
    if not jobs:
        raise CommandError(
            "No template was specified: pass SOURCE[:TARGET[:COMMAND]]", shows_usage=True
        )
    taken = {job.source.resolve() for job in jobs}
    for target in (job.target.resolve() for job in jobs if job.target):
        if target in taken:
            raise CommandError(f"Error! The target {target} is also a template or another target")
        taken.add(target)
    if line.has("dry"):
        jobs = [type(job)(job.source, None) for job in jobs]

    def report(missing: str) -> None:
        print(f"template: waiting for {missing}", file=sys.stderr)

    try:
        runner = Runner(line.client, jobs)
        if SIGHUP is not None and threading.current_thread() is threading.main_thread():
            signal.signal(SIGHUP, lambda *_: runner.reload())
        return runner.run(once=line.has("once"), report=report)
    except (TemplateFault, OSError) as error:
        raise CommandError(f"Error! {error}") from None


COMMAND: Final = Command(
    run=template,
    about="Renders files from services and keys, and updates them after each change. Templates "
    "use Jinja2, with the functions service(), services(), key(), tree(), nodes(), datacenters() "
    "and env(). SIGHUP reloads the templates.",
    takes="SOURCE[:TARGET[:COMMAND]] ...",
    stopped=0,
    options=(
        Option("dry", "Print the files instead of writing them."),
        Option("once", "Exit when all files are written."),
        Option(
            "template",
            "A template as SOURCE[:TARGET[:COMMAND]]; may be given several times.",
            "job",
        ),
    ),
    reads=True,
)
