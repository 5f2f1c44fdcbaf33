"""Helpers of the etcd tests."""
