"""The former place of `shoal.durations`."""

from shoal.durations import SECOND, format_duration, parse_duration

__all__ = ("SECOND", "format_duration", "parse_duration")
