"""The last release's pure packages, imported beside the current ones."""

import importlib
import sys
from functools import cache
from tempfile import TemporaryDirectory

from tests.support.releases import LAST, unpack


@cache
def released(package, *submodules, release=LAST):
    """Return a release's `package`, which stays out of `sys.modules`."""

    def take():
        names = [name for name in sys.modules if name.partition(".")[0] == package]
        return {name: sys.modules.pop(name) for name in names}

    with TemporaryDirectory() as folder:
        sys.path.insert(0, unpack(folder, release))
        current = take()
        try:
            for name in (package, *(f"{package}.{name}" for name in submodules)):
                loaded = importlib.import_module(name)
                for lazy in getattr(loaded, "__all__", ()):  # would later come from this checkout
                    setattr(loaded, lazy, getattr(loaded, lazy))
            module = importlib.import_module(package)
            assert module.__file__.startswith(folder)
            return module
        finally:
            sys.path.remove(folder)
            take()
            sys.modules.update(current)
