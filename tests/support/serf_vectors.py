"""Recorded Serf messages."""

import json
from pathlib import Path

HERE = Path(__file__).parents[1] / "serfevents"
SERF = json.loads((HERE / "vectors" / "serf.json").read_text(encoding="utf-8"))
