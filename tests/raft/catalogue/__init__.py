"""Bugs that users make in applications, storages and drivers, each beside its correct version.

A bug is a subclass of its correct version. Its decorator names the GitHub thread that reports that
kind of bug in another project, if one is known. Every class is tested as the manual describes, with
default settings. Run the catalogue with `python -m tests.raft.catalogue`, and the bugs that only
`check_determinism` finds with `python -m tests.raft.catalogue.determinism`.
"""
