"""The health checks of an agent.

`runner` runs the checks periodically, and implements TTL and alias checks. Each other module
implements one kind of check: `script`, `http`, `tcp`, `grpc`, `docker`. Each module's `run` returns
a `Result` for a definition, even if the check fails.
"""
