"""Unit and property tests of `kvstore`."""
