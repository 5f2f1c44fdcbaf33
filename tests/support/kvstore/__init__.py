"""Helpers of the kvstore tests."""
