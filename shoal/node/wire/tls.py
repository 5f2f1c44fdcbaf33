"""Another import path of `shoal.net.tls`."""

from shoal.net.tls import HELLO, TlsStream

__all__ = ["HELLO", "TlsStream"]
