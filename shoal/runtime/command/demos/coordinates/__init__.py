"""A demonstration that simulates Vivaldi network coordinates and reports their accuracy."""
