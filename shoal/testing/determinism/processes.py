"""Calls a method of a `Replica` in a new interpreter."""

from __future__ import annotations

import gc
import io
import os
import pickle
import subprocess
import sys
import threading
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from inspect import getattr_static
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from shoal.testing.determinism.factors import ZONE_RULES, Factors
from shoal.testing.determinism.replica import Replica

#: Seconds that a child may spend on its imports, or on one log entry.
TIMEOUT: Final = 60.0
_JOB_DIRECTORY: Final = "SHOAL_DETERMINISM_JOB"
_OUTPUT_MAX: Final = 20_000


class Factory:
    """The user's factory, which a child imports only after it has replaced its clocks.

    It is also the finder of modules outside `sys.path`: a script, or pytest's in importlib mode.
    """

    def __init__(self, factory: Callable[[], object]) -> None:
        if _JOB_DIRECTORY in os.environ:
            raise RuntimeError(
                "importing the factory calls check_determinism again: move the call into a test,"
                ' or under `if __name__ == "__main__":`'
            )
        if not callable(factory):
            raise TypeError(f"factory must be a class or a function, not {factory!r}")
        try:
            self._pickled = pickle.dumps(factory)
        except (pickle.PicklingError, AttributeError, TypeError) as error:
            raise TypeError(
                f"another process cannot import the factory {factory!r}: pass a class or function"
                " from the top level of a module, or a `functools.partial` of one"
            ) from error
        spec = getattr(sys.modules["__main__"], "__spec__", None)
        self._main = spec.name if spec and spec.parent else "__shoal_main__"
        self._files = {
            self._main if name == "__main__" else name: file
            for name, module in sys.modules.copy().items()
            if isinstance(file := getattr_static(module, "__file__", None), str)
        }

    def __call__(self) -> object:
        main = self._main

        class Unpickler(pickle.Unpickler):
            def find_class(self, module: str, name: str) -> Any:
                try:
                    return super().find_class(main if module == "__main__" else module, name)
                except Exception as error:
                    raise ImportError(
                        f"another process cannot import {module}.{name}: define it at the top"
                        " level of a file that is safe to import"
                    ) from error

        sys.meta_path.append(self)
        return Unpickler(io.BytesIO(self._pickled)).load()()

    def find_spec(self, name: str, *_: Any, **__: Any) -> ModuleSpec | None:
        if file := self._files.get(name):
            return spec_from_file_location(name, file, loader=SourceFileLoader(name, file))
        is_package = any(each.startswith(f"{name}.") for each in self._files)
        return ModuleSpec(name, None, is_package=True) if is_package else None


def run(
    factory: Factory,
    queries: Sequence[bytes],
    call: Callable[[Replica], object],
    variants: Sequence[Factors],
) -> Iterator[Any]:
    """Yield the result of `call` for each variant. No child runs while this is suspended."""
    width = min(os.cpu_count() or 1, 8)
    for start in range(0, len(variants), width):
        with ExitStack() as stack:
            children = [
                _start(stack, each, (call, (factory, queries, each, TIMEOUT)))
                for each in variants[start : start + width]
            ]
            results = [_result(*child) for child in children]
        yield from results


def _start(stack: ExitStack, factors: Factors, job: object) -> tuple[subprocess.Popen[bytes], Path]:
    directory = Path(stack.enter_context(TemporaryDirectory()))
    (directory / "job").write_bytes(pickle.dumps(job))
    environment = os.environ | {
        "PYTHONHASHSEED": str(factors.hash_seed),
        "PYTHONIOENCODING": "utf-8",
        "PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path)),
        "TZ": ZONE_RULES[factors.time_zone],
        _JOB_DIRECTORY: str(directory),
    }
    code = f"import gc; gc.disable(); from {__name__} import main; main()"
    command = [sys.executable, "-P", "-c", code]
    with (directory / "stderr").open("wb") as log:
        child = subprocess.Popen(  # noqa: S603
            command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=log
        )
        stack.callback(stack.enter_context(child).kill)
    return child, directory


def _result(child: subprocess.Popen[bytes], directory: Path) -> Any:
    if child.wait() or not (directory / "result").exists():
        output = (directory / "stderr").read_bytes()[-_OUTPUT_MAX:].decode(errors="replace")
        raise RuntimeError(
            f"the application's process failed with exit status {child.returncode}:\n{output}"
        )
    return pickle.loads((directory / "result").read_bytes())  # noqa: S301


def main() -> None:
    """Run a child. It exits if the parent dies, which closes its standard input."""
    gc.freeze()  # Scanning the imported modules would take a tenth of the run time.
    gc.enable()
    parent = os.dup(0)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    threading.Thread(target=lambda: os.read(parent, 1) or os._exit(1), daemon=True).start()
    directory = Path(os.environ[_JOB_DIRECTORY])
    call, arguments = pickle.loads((directory / "job").read_bytes())  # noqa: S301
    status = 0
    try:
        (directory / "result").write_bytes(pickle.dumps(call(Replica(*arguments))))
    except Exception:  # noqa: BLE001
        traceback.print_exc(file=sys.__stderr__)
        status = 1
    # A normal exit would wait for the application's threads.
    has_threads = sum(not thread.daemon for thread in threading.enumerate()) > 1
    (os._exit if has_threads else sys.exit)(status)
