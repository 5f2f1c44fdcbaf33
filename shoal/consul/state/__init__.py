"""The replicated state: write and query functions. Pure, like the sans-I/O state machines."""
