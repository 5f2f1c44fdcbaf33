"""Runs other projects' test suites against a Shoal server and against the upstream server.

    python -m tests.suites [--quick] [SUITE...]

The command prints the tests whose results differ, and fails if a test passes only with the upstream
server. The suites come from PyPI and Debian at run time. To add suites, write a module like
`zookeeper` with a list of `Suite` objects, and add the list to `SUITES` in `__main__`.
"""
