"""Tests of `shoal.runtime.command.demos`."""
