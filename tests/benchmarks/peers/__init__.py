"""Benchmarks of Shoal and comparable Python packages, with one module per package.

`python -m tests.benchmarks.peers.SIDE MEASURE` prints the results of one measurement as JSON. The
other packages run in an environment without Shoal or its dependencies, so only the module `shoal`
may import those.
"""
