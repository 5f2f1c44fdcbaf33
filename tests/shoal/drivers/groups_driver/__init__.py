"""Tests of `GroupsDriver`."""
