"""Sans-I/O logic for managing the cluster: bootstrap, autopilot and clone detection.

A clone is a server that runs from a copy of another server's data directory.
"""
