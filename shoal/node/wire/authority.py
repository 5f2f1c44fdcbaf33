"""Another import path of `shoal.net.authority`."""

from shoal.net.authority import certify, is_signed_by, trust

__all__ = ["certify", "is_signed_by", "trust"]
