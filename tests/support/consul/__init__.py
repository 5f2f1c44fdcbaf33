"""Helpers of the consul tests."""
