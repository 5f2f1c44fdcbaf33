"""Tests of `shoal.visualise`."""
