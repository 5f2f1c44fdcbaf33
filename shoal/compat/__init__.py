"""Module names from version 0.1 that programs may still import."""
