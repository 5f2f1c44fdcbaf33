"""Another import path of `shoal.net.certificates`."""

from shoal.net.certificates import (
    Certificates,
    ClientCertificates,
    FileCertificates,
    Files,
    GivenContext,
    KeyCertificates,
    Pair,
    mutual_contexts,
    read_tls,
)

__all__ = [
    "Certificates",
    "ClientCertificates",
    "FileCertificates",
    "Files",
    "GivenContext",
    "KeyCertificates",
    "Pair",
    "mutual_contexts",
    "read_tls",
]
