"""Tests of `shoal.drivers.TcpTransport`."""
