"""Tests of the examples that use the runtime."""
