"""The replicated state: the functions for writes and queries. Pure, like the machines."""
