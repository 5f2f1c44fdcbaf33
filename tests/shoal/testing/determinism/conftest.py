import pytest

from shoal.testing.determinism import check
from shoal.testing.determinism.factors import Factors


@pytest.fixture
def vary(monkeypatch):
    """Save processes: replay once, varying only the named factors. The catalogue varies all."""
    variants = check.variants

    def choose(*names, number=0):
        def one(*arguments):
            factors = variants(*arguments)[number]
            return [Factors(**{name: getattr(factors, name) for name in names})]

        monkeypatch.setattr(check, "variants", one)
        monkeypatch.setattr(check, "CONFIRMATIONS", 1)

    return choose
