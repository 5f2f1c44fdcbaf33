"""The health checks of an agent.

`runner` runs them regularly, and has the checks by TTL and alias. Each other module is one kind:
`script`, `http`, `tcp`, `grpc`, `docker`. Its `run` returns a `Result` for a definition, also if
the check fails.
"""
