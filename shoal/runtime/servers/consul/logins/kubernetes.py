"""Auth methods of type `kubernetes`: the Kubernetes API server identifies a token's owner.

The behavior follows Consul's documentation of the Kubernetes auth method, and the TokenReview and
ServiceAccount resources of the Kubernetes API.
"""

from __future__ import annotations

import ssl
from typing import Any, Final
from urllib.parse import quote

import jwt

from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.logins.bindings import Identity
from shoal.runtime.servers.consul.logins.fetching import fetch
from shoal.runtime.servers.consul.rules.shapes import FLAG, TEXT, Shape, map_of

CONFIG: Final = Shape(
    "kubeauth.Config",
    {
        "Host": TEXT,
        "CACert": TEXT,
        "ServiceAccountJWT": TEXT,
        "MapNamespaces": FLAG,
        "ConsulNamespacePrefix": TEXT,
        "ConsulNamespaceOverrides": map_of(TEXT),
    },
)

#: The service account annotation whose value replaces the account's name in binding rules.
SERVICE_NAME: Final = "consul.hashicorp.com/service-name"


def check_config(config: dict[str, Any]) -> None:
    """Validate the settings of a `kubernetes` auth method.

    Raises:
        ValueError: The settings are invalid.
    """
    given = CONFIG.read(config) or {}
    for name in ("Host", "CACert", "ServiceAccountJWT"):
        if not given.get(name):
            raise ValueError(f"Config.{name} is required")
    try:
        ssl.create_default_context(cadata=given["CACert"])
    except (OSError, ValueError) as error:
        raise ValueError(f"Config.CACert is not a PEM-encoded certificate: {error}") from None
    try:
        jwt.get_unverified_header(given["ServiceAccountJWT"])
    except jwt.PyJWTError as error:
        raise ValueError(f"Config.ServiceAccountJWT is not a valid JWT: {error}") from None


async def verify(token: str, config: dict[str, Any]) -> Identity:
    """Return the identity of the service account that owns a token.

    Raises:
        ConsulError: The token is malformed or is not a valid service account token, or a request to
            the Kubernetes API server fails.
    """
    try:
        jwt.decode(token, options={"verify_signature": False})  # Kubernetes verifies it
    except jwt.PyJWTError as error:
        raise ConsulError(403, f"Permission denied: {error}") from None
    host = config["Host"].rstrip("/")
    host = host if "://" in host else f"https://{host}"

    async def ask(path: str, body: Any = None) -> dict[str, Any]:
        own, authority = config["ServiceAccountJWT"], config["CACert"]
        answer = await fetch(f"{host}{path}", authority, token=own, body=body)
        return answer if isinstance(answer, dict) else {}

    review = {
        "apiVersion": "authentication.k8s.io/v1",
        "kind": "TokenReview",
        "spec": {"token": token},
    }
    told = (await ask("/apis/authentication.k8s.io/v1/tokenreviews", review)).get("status") or {}
    if told.get("error"):
        raise ConsulError(403, f"Permission denied: lookup failed: {told['error']}")
    user = told.get("user") or {}
    parts = str(user.get("username")).split(":")
    if (
        not told.get("authenticated")
        or parts[:2] != ["system", "serviceaccount"]
        or len(parts) != 4
    ):
        raise ConsulError(403, "Permission denied: lookup failed: not a service account's token")
    _, _, namespace, name = parts
    path = f"/api/v1/namespaces/{quote(namespace, '')}/serviceaccounts/{quote(name, '')}"
    notes = ((await ask(path)).get("metadata") or {}).get("annotations") or {}
    account = {
        "namespace": namespace,
        "name": str(notes.get(SERVICE_NAME) or name),
        "uid": str(user.get("uid", "")),
    }
    variables = {f"serviceaccount.{field}": text for field, text in account.items()}
    return Identity({"serviceaccount": account}, variables)
