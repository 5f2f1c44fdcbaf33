"""The environment of the processes that run examples."""

import os
import sys
from pathlib import Path

from tests.manual import ROOT

ENVIRONMENT = os.environ | {
    "PYTHONPATH": str(ROOT),
    "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
    "no_proxy": "*",
}
