"""Exclude the PySyncObj module from doctest collection if PySyncObj is not installed."""

from importlib.util import find_spec

collect_ignore = [] if find_spec("pysyncobj") else ["raft_pysyncobj.py"]
