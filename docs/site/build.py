"""Build the manual as a searchable site: `python docs/site/build.py [DIRECTORY]`.

The site goes to `DIRECTORY/site`, by default `build/manual/site`. Any warning fails the build.

Pages link to each other by their paths in the repository, so that they also work as plain
Markdown. This script copies the pages and the files they link to into one folder, converts the
links, adds the API reference and the navigation, and runs Zensical.
"""

from __future__ import annotations

import fnmatch
import os
import posixpath
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import reference
import yaml

ROOT = Path(__file__).resolve().parents[2]

#: The path of a relative link, without its anchor.
LINK = re.compile(r"(?<=\]\()(?!\w+:)[^)#\s]+(?=[)#])")

#: Linked files that the site offers unchanged. Other files are shown as pages.
DOWNLOADS = frozenset({".json", ".png", ".svg"})


def site_path(source: Path) -> str:
    """Return the path in the site of a file in the repository."""
    path = source.relative_to(ROOT).as_posix()
    if source.suffix == ".md":
        return path.removeprefix("docs/").replace("README.md", "index.md")
    path = path.removeprefix(".")  # Zensical omits hidden folders.
    return f"source/{path}" if source.suffix in DOWNLOADS else f"source/{path}.md"


def copy(source: Path, pages: Path) -> None:
    """Copy a file into the folder `pages`, with every file that it links to."""
    path = site_path(source)
    if (pages / path).exists():
        return
    (pages / path).parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(source, pages / path)
    if source.suffix in DOWNLOADS:
        return

    def convert(link: re.Match[str]) -> str:
        target = Path(os.path.normpath(source.parent / link[0]))
        if not target.is_relative_to(ROOT) or not target.is_file():
            sys.exit(f"{source.relative_to(ROOT)}: the link {link[0]} does not point to a file")
        copy(target, pages)
        return posixpath.relpath(site_path(target), posixpath.dirname(path) or ".")

    text = source.read_text(encoding="utf-8")
    if source.suffix == ".md":
        text = reference.link_names(LINK.sub(convert, text), path)
    else:
        text = f"# {source.relative_to(ROOT)}\n\n`````{source.suffix[1:]}\n{text}\n`````\n"
    (pages / path).write_text(text, encoding="utf-8")


def leaves(entries: list[object]) -> Iterator[str]:
    """Yield the paths and patterns in the navigation."""
    for entry in entries:
        (below,) = entry.values() if isinstance(entry, dict) else (entry,)
        yield from leaves(below) if isinstance(below, list) else (str(below),)


def expand(entries: list[object], unlisted: dict[str, object]) -> list[object]:
    """Replace each pattern in the navigation by the entries that it takes from `unlisted`."""
    result: list[object] = []
    for entry in entries:
        if isinstance(entry, dict):
            ((title, below),) = entry.items()
            result.append({title: expand(below, unlisted) if isinstance(below, list) else below})
        elif isinstance(entry, str) and "*" in entry:
            result += [unlisted.pop(path) for path in fnmatch.filter(list(unlisted), entry)]
        else:
            result.append(entry)
    return result


def navigation(entries: list[object], pages: Path) -> list[object]:
    """Return the navigation, which must have a place for every page."""
    paths = sorted(page.relative_to(pages).as_posix() for page in pages.rglob("*.md"))
    found: dict[str, object] = {
        f"api/{page}.md": {reference.title(page): f"api/{page}.md"} for page in reference.contents()
    }
    found |= {path: path for path in paths if not path.startswith(("api/", "source/"))}
    listed = set(leaves(entries))
    unlisted = {path: entry for path, entry in found.items() if path not in listed}
    result = expand(entries, unlisted)
    if unlisted:
        sys.exit(f"docs/site/config.yml: the navigation lacks {', '.join(unlisted)}")
    return result


def prepare(directory: Path) -> Path:
    """Write the generator's input into `directory`; return its configuration file."""
    pages = directory / "pages"
    shutil.rmtree(pages, ignore_errors=True)
    for source in (ROOT / "README.md", *ROOT.glob("docs/**/*.md")):
        copy(source, pages)
    (pages / "api").mkdir()
    for page in reference.contents():
        (pages / "api" / f"{page}.md").write_text(reference.render(page), encoding="utf-8")

    config = yaml.safe_load(Path(__file__).with_name("config.yml").read_text(encoding="utf-8"))
    config["nav"] = navigation(config["nav"], pages)
    handler = config["plugins"]["mkdocstrings"]["handlers"]["python"]
    handler["paths"] = [str(ROOT)]
    handler["options"]["extensions"] = [str(Path(__file__).resolve().with_name("doctests.py"))]
    (directory / "mkdocs.yml").write_text(yaml.safe_dump(config), encoding="utf-8")
    return directory / "mkdocs.yml"


def main(directory: Path) -> int:
    """Build the site; return the exit code."""
    config = prepare(directory)
    command = [sys.executable, "-m", "zensical", "build", "--strict", "--clean", "-f", config.name]
    done = subprocess.run(command, cwd=directory, stderr=subprocess.PIPE, text=True, check=False)
    sys.stderr.write(done.stderr)
    # `--strict` does not cover the warnings about docstrings, which go to standard error.
    return done.returncode or int(bool(done.stderr.replace("No issues found", "").strip()))


if __name__ == "__main__":
    sys.path.insert(0, str(ROOT))  # describe this checkout, whatever is installed
    sys.exit(main(Path(sys.argv[1]) if sys.argv[1:] else ROOT / "build" / "manual"))
