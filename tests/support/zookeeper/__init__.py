"""Helpers of the zookeeper tests."""
