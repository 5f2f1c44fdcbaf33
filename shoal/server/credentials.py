"""Reads a server's key and certificates, and says how to create them."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from memberlist import Keyring
from shoal.base.net.certificates import Files, read_tls
from shoal.metrics.certificate_expiry import expiry_times

CREATE_KEY: Final = "(umask 077; openssl rand -hex 32 >key)\n"
CREATE_CERTIFICATES: Final = """\
for role in server client; do
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 \\
    -subj /CN=$role -addext subjectAltName=DNS:$role -keyout $role.key -out $role.crt
done
"""


def server_files(folder: Path) -> tuple[Path, Path, Path]:
    """Return a server's `tls`."""
    return folder / "client.crt", folder / "server.crt", folder / "server.key"


def read_credentials() -> tuple[Keyring, Files]:
    """Return the keyring and the `tls` that the environment names, or raise `ValueError`."""
    folder, keys = Path(os.getenv("CREDENTIALS_DIRECTORY", "")), os.getenv("KEY")
    tls = server_files(folder)
    _check_present(folder, needs_key=not keys)
    try:
        text = keys or (folder / "key").read_text("utf-8-sig")
        keyring = Keyring([bytes.fromhex(key) for key in re.split(r"[,\s]+", text.strip())])
    except (OSError, ValueError) as error:
        source = "the variable KEY" if keys else folder / "key"
        raise ValueError(
            f"{source} must have the result of `openssl rand -hex 32`, as ASCII text: {error}"
        ) from None
    read_tls(tls, serves=False)
    return keyring, tls


def expiry_warnings(tls: Files) -> Iterator[str]:
    """Such a server still starts, because its vote counts, and it reads renewed files by itself."""
    labels = str(tls[1]), f"{tls[0]}, or a CA in {tls[1]},"
    for label, expiry in expiry_times(read_tls(tls, serves=False).contexts()[0], labels).items():
        if expiry < time.time():
            day = time.strftime("%Y-%m-%d", time.gmtime(expiry))
            yield f"the certificate {label} expired on {day}: clients fail until you renew it"


def _check_present(folder: Path, *, needs_key: bool) -> None:
    """Advise only commands that overwrite no file."""
    certificates = [file.name for file in server_files(folder)]
    try:
        missing = [name for name in ["key"] * needs_key + certificates if _lacks(folder, name)]
        has_none = all(_lacks(folder, name) for name in (*certificates, "client.key"))
    except OSError as error:
        raise ValueError(f"cannot read the secrets: {error}") from None
    if not missing:
        return
    text = (
        f"{folder.absolute()} lacks {', '.join(missing)}. All servers of a cluster need the same"
        " files, in the directory that CREDENTIALS_DIRECTORY names, by default the current one."
    )
    if commands := CREATE_KEY * ("key" in missing) + CREATE_CERTIFICATES * has_none:
        text += f"\nFor a new cluster, run this there once, and copy the files:\n\n{commands}"
    raise ValueError(text)


def _lacks(folder: Path, name: str) -> bool:
    try:
        (folder / name).stat()  # `exists` can also be false for lack of permission.
    except FileNotFoundError:
        return True
    return False
