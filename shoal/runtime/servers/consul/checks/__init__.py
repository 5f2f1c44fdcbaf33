"""The health checks of an agent.

`runner` runs the checks periodically, and implements TTL and alias checks. Each other module
implements one kind of check: `script`, `http`, `tcp`, `grpc`, `docker`. The function `run` of such
a module runs a check once, and reports a failed check as a `Result` instead of raising.
"""
