"""Access to the recordings of a real Consul."""

import gzip
import json
from functools import cache
from pathlib import Path

RECORDS = Path(__file__).resolve().with_name("recordings")


@cache
def recording(name):
    """Return the contents of `recordings/NAME.json.gz`."""
    return json.loads(gzip.decompress((RECORDS / f"{name}.json.gz").read_bytes()))
