"""A soak test of `shoal serve`, and the measurements for the sizing table; see `__main__`."""
