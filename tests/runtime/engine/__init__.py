"""Tests of `shoal.base.engine`."""
