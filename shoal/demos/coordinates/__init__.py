"""A demonstration of network coordinates: a simulated internet, a table and a map."""
