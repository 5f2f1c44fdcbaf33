"""The last release's packages, imported beside the current ones."""

import importlib
import sys
from contextlib import contextmanager
from functools import cache
from tempfile import TemporaryDirectory

from tests.support.releases import LAST, unpack


@contextmanager
def importing(packages, release=LAST):
    """Import `packages` from a release during the block, and then restore `sys.modules`."""

    def take():
        names = [name for name in sys.modules if name.partition(".")[0] in packages]
        return {name: sys.modules.pop(name) for name in names}

    with TemporaryDirectory() as folder:
        sys.path.insert(0, unpack(folder, release))
        current, finders = take(), list(sys.meta_path)
        try:
            yield
            assert all(sys.modules[name].__file__.startswith(folder) for name in packages)
        finally:
            sys.path.remove(folder)
            sys.meta_path[:] = finders
            take()
            sys.modules.update(current)


def import_all(name):
    """Import a module and its lazy names, which would later come from this checkout."""
    module = importlib.import_module(name)
    for lazy in getattr(module, "__all__", ()):
        setattr(module, lazy, getattr(module, lazy))
    return module


@cache
def released(package, *submodules, release=LAST):
    """Return a release's pure `package`, which stays out of `sys.modules`."""
    with importing([package], release):
        for name in (package, *(f"{package}.{name}" for name in submodules)):
            import_all(name)
        return importlib.import_module(package)
