"""Tests of `shoal.frontend`."""
