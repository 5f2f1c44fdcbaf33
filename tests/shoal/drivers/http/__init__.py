"""Tests of `shoal.drivers.http`."""
