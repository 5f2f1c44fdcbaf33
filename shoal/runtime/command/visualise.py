"""`shoal visualise`: write an HTML page that replays a built-in scenario or trace files."""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from pathlib import Path

from shoal.base.parsing.text import read_text_file
from shoal.base.process.arguments import Parser, natural
from shoal.runtime.visualise.film import Film, Record, Stage
from shoal.runtime.visualise.page import page
from shoal.runtime.visualise.records import RecordError, read_records, write_record
from shoal.runtime.visualise.scenarios import SCENARIOS, shoot

NODES_MAX = 200


def main(arguments: Sequence[str], program: str) -> int:
    """Run the command; return the exit code."""
    width = max(map(len, SCENARIOS))
    titles = ((name, scenario.title) for name, scenario in SCENARIOS.items())
    listed = "\n".join(f"  {name:{width}}  {title}" for name, title in titles)
    parser = Parser(
        prog=program,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        description="Write an HTML page that replays a run, forwards and backwards, step by step.",
        epilog=f"scenarios:\n{listed}\n  {'all':{width}}  all scenarios, on one page",
    )
    add = parser.add_argument
    add(
        "what",
        nargs="+",
        metavar="SCENARIO|FILE",
        help="a scenario's name, or files of trace records (JSON lines)",
    )
    add("--seed", type=natural, default=1, metavar="N", help="seed of the run (default 1)")
    add("--nodes", type=_nodes, metavar="N", help="number of nodes, 3 to 200")
    add("--output", "-o", type=Path, metavar="FILE", help="the output file (default SCENARIO.html)")
    add(
        "--records",
        type=Path,
        metavar="FILE",
        help="also write the records to this file, as JSON lines",
    )
    options = parser.parse_args(arguments)
    films = _films(options, parser)
    output = options.output or Path(f"{films[0].name if len(films) == 1 else 'scenarios'}.html")
    try:
        output.write_text(page(films), encoding="ascii")
        if options.records is not None:
            with options.records.open("w", encoding="utf-8") as file:
                for stage in (stage for film in films for stage in film.stages):
                    for record in stage.records:
                        write_record(file, record)
    except OSError as error:
        parser.error(f"can't write {error.filename}: {error.strerror}")
    print(f"open {output} in a browser")
    return 0


def _nodes(text: str) -> int:
    if not text.isdecimal() or not 3 <= int(text) <= NODES_MAX:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number from 3 to {NODES_MAX}")
    return int(text)


def _films(options: argparse.Namespace, parser: Parser) -> list[Film]:
    """Return the animations that the command line requests.

    Each scenario gets its own animation. Trace files are merged into a single animation.
    """
    names = list(SCENARIOS) if options.what == ["all"] else options.what
    if all(name in SCENARIOS for name in names):
        return [shoot(name, seed=options.seed, nodes=options.nodes) for name in names]
    for name in names:
        if name not in SCENARIOS and not Path(name).is_file():
            if name == "all":
                parser.error("'all' cannot be combined with other arguments")
            parser.error(f"{name!r} is neither a scenario nor a file")
    if scenario := next((name for name in names if name in SCENARIOS), None):
        parser.error(f"the scenario {scenario!r} cannot be combined with trace files")
    records = [record for name in names for record in _read(name, parser)]
    if not records:
        parser.error("the trace files contain no records")
    records.sort(key=lambda record: float(record["time"]))
    begin = records[0]["time"]  # real nodes record Unix time
    for record in records:
        for field in ("time", "arrives"):
            if record.get(field) is not None:
                record[field] -= begin
    title = ", ".join(Path(name).name for name in names)
    return [Film("recorded", 0, title=title, stages=[Stage(records=records)])]


def _read(name: str, parser: Parser) -> list[Record]:
    """Return the trace records in the file `name`; exit with a usage error if it is invalid."""
    try:
        text = read_text_file(name)
        return read_records(text.split("\n"), f"{name}, line")
    except RecordError as error:
        parser.error(str(error))
    except ValueError as error:
        parser.error(f"{name}: not a UTF-8 text file: {error}")
    except OSError as error:
        parser.error(f"can't read {name}: {error.strerror}")
