"""Simulation tests with many seeds or many members, in virtual time."""
