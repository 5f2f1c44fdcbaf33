"""A fixture that unpacks an earlier release."""

import pytest

from tests.releases import unpack

RELEASE = "fc3626e2"


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    return unpack(tmp_path_factory.mktemp("release"), RELEASE, "examples/shoal")
