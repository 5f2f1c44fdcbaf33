"""Shoal's test suite and its helper modules."""
