"""Runs the test suites of other projects against a Shoal server and against the original.

    python -m tests.suites [--quick] [SUITE...]

prints the tests whose results differ, and fails if a test passes only with the original. The suites
come from PyPI and Debian at run time. To add suites, write a module like `zookeeper` with a list
of `Suite` objects, and add the list to `SUITES` in `__main__`.
"""
