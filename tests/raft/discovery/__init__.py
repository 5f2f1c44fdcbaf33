"""Tests of `raft.discovery`."""
