"""The demonstrations behind `shoal cluster` and `shoal coordinates`."""
