"""The names that a package imports on first use."""

import json.decoder
import subprocess
import sys
from importlib import import_module

import pytest

from shoal.base.lazy_names import lazy_names


def test_a_name_or_a_module_is_imported_on_first_use_and_kept():
    package = {"__name__": "own", "__all__": ["loads", "decoder", "absent"]}
    homes = {"loads": "json", "decoder": "json.decoder", "absent": "json.absent"}
    load, names = lazy_names(package, homes)
    assert not homes.keys() & package.keys()

    assert load("loads") is package["loads"] is json.loads
    assert load("decoder") is package["decoder"] is json.decoder
    assert names() == ["absent", "decoder", "loads"]
    with pytest.raises(ModuleNotFoundError):
        load("absent")
    with pytest.raises(AttributeError, match="module 'own' has no attribute 'other'"):
        load("other")


@pytest.mark.slow
@pytest.mark.parametrize("name", ["", ".sync", ".drivers", ".drivers.http", ".server", ".testing"])
def test_a_package_has_every_name_that_it_lists_and_no_other(name):
    pytest.importorskip("aiohttp")
    package = import_module(f"shoal{name}")

    assert name == ".server" or dir(package) == sorted(package.__all__)
    assert [each for each in [*package.__all__, "other"] if not hasattr(package, each)] == ["other"]


@pytest.mark.slow
def test_the_servers_help_needs_no_extra():
    code = "import sys; sys.modules['aiohttp'] = None; import shoal.server; help(shoal.server)"

    assert "A ready server" in subprocess.check_output([sys.executable, "-c", code], text=True)
