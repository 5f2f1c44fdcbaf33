"""Unit, scenario and property tests of `raft`."""
