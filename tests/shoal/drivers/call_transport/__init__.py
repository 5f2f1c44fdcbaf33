"""Tests of `shoal.drivers.CallTransport`."""
