"""Helpers of the objects tests."""
