"""Unit and property tests of `serfevents`."""
