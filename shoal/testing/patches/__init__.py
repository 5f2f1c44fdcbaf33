"""Replacements for the standard library that apply inside a simulation."""
