"""The demonstrations for `shoal cluster` and `shoal coordinates`."""
