"""Tests that span several of the five packages."""
