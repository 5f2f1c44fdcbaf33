"""Network helpers that only the runtime uses."""
