"""Compatibility alias for `shoal.parsing.durations`."""

from shoal.parsing.durations import SECOND, format_duration, parse_duration

__all__ = ("SECOND", "format_duration", "parse_duration")
