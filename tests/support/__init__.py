"""Helpers, fixtures and data that several test files share. No test file imports another."""
