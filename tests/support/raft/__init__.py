"""Helpers of the raft tests."""
