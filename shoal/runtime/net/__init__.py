"""Helpers that only the runtime uses: local addresses, connection limits and subprocesses."""
