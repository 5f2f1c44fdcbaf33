"""Tests of the toolkit's glue and recipes."""
