"""`shoal consul login`: exchanges an auth method's bearer token for a Consul token."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Final

from shoal.base.parsing.text import read_text_file
from shoal.runtime.serf.files import replace
from shoal.runtime.servers.consul.command.line import Command, CommandError, Line, Option


def login(line: Line) -> int:
    """Log in, and write the secret of the new token into a file."""
    for name in ("method", "token-sink-file", "bearer-token-file"):
        if not line.get(name):
            raise CommandError(f"Missing required '-{name}' flag", shows_usage=True)
    meta = dict(pair.partition("=")[::2] for pair in line.values.get("meta", ()))
    try:
        bearer = read_text_file(line.get("bearer-token-file")).strip()
    except (OSError, ValueError) as error:
        raise CommandError(f"Error reading the bearer token: {error}") from None
    if not bearer:
        raise CommandError(f"No bearer token found in {line.get('bearer-token-file')}")
    sent = {"AuthMethod": line.get("method"), "BearerToken": bearer, "Meta": meta}
    try:
        made = line.client.ask("POST", "/v1/acl/login", json.dumps(sent).encode()).json
        replace(Path(line.get("token-sink-file")), made["SecretID"].encode())
    except OSError as error:
        raise CommandError(f"Error writing token to file sink: {error}") from None
    return 0


COMMAND: Final = Command(
    run=login,
    failed="Error logging in:",
    about="Exchanges a token that an auth method trusts, such as a JWT, for a Consul token. "
    "`logout` deletes that token.",
    options=(
        Option("bearer-token-file", "The file that contains the bearer token.", "file"),
        Option(
            "meta", "Metadata for the token's description; may be given several times.", "key=value"
        ),
        Option("method", "The name of the auth method.", "name"),
        Option(
            "token-sink-file", "The file to which the new token's secret ID is written.", "file"
        ),
    ),
    reads=True,
)
