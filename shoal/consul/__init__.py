"""The test server `shoal.consul.testing`. The code is in `shoal.runtime.servers`."""
