"""Auth methods of type `jwt`.

PyJWT checks a token's signature, algorithm, audience, issuer and validity period. The behavior
follows Consul's documentation of the JWT auth method, and RFC 7519.
"""

from __future__ import annotations

import time
from collections.abc import Iterable
from typing import Any, Final

import jwt
from attrs import field, frozen
from cryptography.hazmat.primitives.serialization import load_pem_public_key

from shoal.base.parsing.durations import SECOND
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.logins.bindings import Identity
from shoal.runtime.servers.consul.rules.shapes import TEXT, Shape, duration, map_of, texts

#: Only public-key algorithms are allowed. With a symmetric algorithm, anyone who can verify tokens
#: can also issue them.
ALGORITHMS: Final = (
    *("RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "EdDSA"),
)

#: `_LEEWAY` is the default lifetime of a token that lacks a start time or an expiration time.
#: `_SKEW` is the default allowed clock skew. Both are in seconds.
_LEEWAY, _SKEW = 150.0, 60.0

CONFIG: Final = Shape(
    "ssoauth.Config",
    {
        "JWTSupportedAlgs": texts,
        "JWTValidationPubKeys": texts,
        "JWKSURL": TEXT,
        "JWKSCACert": TEXT,
        "OIDCDiscoveryURL": TEXT,
        "OIDCDiscoveryCACert": TEXT,
        "BoundAudiences": texts,
        "BoundIssuer": TEXT,
        "ClaimMappings": map_of(TEXT),
        "ListClaimMappings": map_of(TEXT),
        "ExpirationLeeway": duration,
        "NotBeforeLeeway": duration,
        "ClockSkewLeeway": duration,
    },
)


@frozen
class Settings:
    """The settings of a `jwt` auth method.

    Attributes:
        keys: The public keys, in PEM.
        keys_url: The URL of a JSON Web Key Set, instead of `keys`.
        discovery_url: The issuer's OIDC discovery URL, instead of `keys` or `keys_url`.
        authority: The CA certificate, in PEM, that verifies the server at `keys_url` or
            `discovery_url`; "" for the system's CAs.
        algorithms: The allowed signature algorithms.
        audiences: The allowed audiences. A token must name at least one of them. If `audiences` is
            empty, a token must name no audience.
        issuer: The issuer that a token must name; "" for any issuer.
        claims: Maps claim names to the attribute names that binding rules use as `value.NAME`.
        lists: Maps the names of list claims to the attribute names that binding rules use as
            `list.NAME`.
        expiration_leeway: Seconds for which a token without an `exp` claim remains valid after the
            later of its `nbf` and `iat` times.
        start_leeway: A token without `nbf` and `iat` claims becomes valid this many seconds before
            its `exp` time.
        skew: The allowed clock skew between the issuer and this server, in seconds.
    """

    keys: tuple[str, ...] = ()
    keys_url: str = ""
    discovery_url: str = ""
    authority: str = ""
    algorithms: tuple[str, ...] = ("RS256",)
    audiences: tuple[str, ...] = ()
    issuer: str = ""
    claims: dict[str, str] = field(factory=dict)
    lists: dict[str, str] = field(factory=dict)
    expiration_leeway: float = _LEEWAY
    start_leeway: float = _LEEWAY
    skew: float = _SKEW


def read_settings(config: dict[str, Any]) -> Settings:
    """Parse and validate the `Config` of a `jwt` auth method.

    Raises:
        ValueError: The settings are invalid.
    """
    given = CONFIG.read(config) or {}
    keys, url = given.get("JWTValidationPubKeys", []), given.get("JWKSURL", "")
    discovery = given.get("OIDCDiscoveryURL", "")
    if sum(map(bool, (keys, url, discovery))) != 1:
        names = "'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL'"
        raise ValueError(f'exactly one of {names} must be set for type "jwt"')
    for key in keys:
        try:
            load_pem_public_key(key.encode())
        except ValueError:
            raise ValueError("error parsing public key: not a PEM-encoded public key") from None
    algorithms = tuple(given.get("JWTSupportedAlgs") or ("RS256",))
    for name in algorithms:
        if name not in ALGORITHMS:
            raise ValueError(f"Invalid supported algorithm: {name}")
    return Settings(
        keys=tuple(keys),
        keys_url=url,
        discovery_url=discovery.rstrip("/"),
        authority=given.get("JWKSCACert" if url else "OIDCDiscoveryCACert", ""),
        algorithms=algorithms,
        audiences=tuple(given.get("BoundAudiences", ())),
        issuer=given.get("BoundIssuer") or discovery,
        claims=given.get("ClaimMappings", {}),
        lists=given.get("ListClaimMappings", {}),
        expiration_leeway=_leeway(given.get("ExpirationLeeway", 0), _LEEWAY),
        start_leeway=_leeway(given.get("NotBeforeLeeway", 0), _LEEWAY),
        skew=_leeway(given.get("ClockSkewLeeway", 0), _SKEW),
    )


def _leeway(nanoseconds: int, default: float) -> float:
    """Convert a leeway from nanoseconds to seconds.

    A value of 0 selects `default`, and a negative value means no leeway.
    """
    return default if nanoseconds == 0 else max(0.0, nanoseconds / SECOND)


def verify(token: str, keys: Iterable[Any], settings: Settings) -> dict[str, Any]:
    """Verify the signature and the claims of a JWT, and return the claims.

    Args:
        token: The encoded JWT, which one of `keys` must have signed.
        keys: Public keys, in PEM or as key objects of the `cryptography` library.
        settings: The conditions that the token must meet.

    Raises:
        ConsulError: The token is invalid, has expired, or is not valid yet.
    """
    try:
        algorithm = jwt.get_unverified_header(token).get("alg")
    except jwt.PyJWTError as error:
        raise _denied(str(error)) from None
    if algorithm not in settings.algorithms:
        raise _denied("The specified alg value is not allowed")
    for key in keys:
        try:
            claims: dict[str, Any] = jwt.decode(
                token,
                jwt.Key.load(key, algorithm),
                audience=settings.audiences or None,
                issuer=settings.issuer or None,
                leeway=settings.skew,
            )
        except (jwt.InvalidSignatureError, jwt.InvalidKeyError, TypeError, OverflowError):
            continue  # another key may match
        except jwt.PyJWTError as error:
            raise _denied(str(error)) from None
        _check_times(claims, settings)
        return claims
    raise _denied("no known key successfully validated the token signature")


def _check_times(claims: dict[str, Any], settings: Settings) -> None:
    """Check the default time limits of a token that lacks an expiration time or a start time.

    The expiration time is the claim `exp`. The start time is the later of the claims `nbf` and
    `iat`. A token with none of these three claims is rejected.

    A token without `exp` expires `expiration_leeway` seconds after its start time. A token without
    a start time becomes valid `start_leeway` seconds before `exp`. Both limits are extended by the
    allowed clock skew.
    """
    begin = max(float(claims.get(name, 0)) for name in ("nbf", "iat"))
    end, now = float(claims.get("exp", 0)), time.time()
    if not begin and not end:
        raise _denied("no issue time (iat), not before (nbf), or expiration time (exp) in token")
    if not end and now > begin + settings.expiration_leeway + settings.skew:
        raise _denied("token is expired (exp)")
    if not begin and now < end - settings.start_leeway - settings.skew:
        raise _denied("token not valid yet (nbf)")


def identity_of(claims: dict[str, Any], settings: Settings) -> Identity:
    """Map a JWT's claims to the `Identity` against which ACL binding rules are evaluated.

    Raises:
        ConsulError: A claim in `settings.claims`, or an item of a claim in `settings.lists`, is not
            a string, number or boolean.
    """
    values = {
        name: _text(claim, value)
        for claim, name in settings.claims.items()
        if (value := _find(claims, claim)) is not None
    }
    lists = {
        name: [_text(claim, item) for item in (value if isinstance(value, list) else [value])]
        for claim, name in settings.lists.items()
        if (value := _find(claims, claim)) is not None
    }
    variables = {f"value.{name}": text for name, text in values.items()}
    return Identity({"value": values, "list": lists}, variables)


def _find(claims: Any, claim: str) -> Any:
    """Return a claim by name; a name that begins with a slash is a JSON pointer.

    >>> _find({"a/b": 1}, "/a~1b"), _find({"a": [{"~": 2}]}, "/a/0/~0"), _find({"a~1b": 3}, "a~1b")
    (1, 2, 3)
    """
    names = [claim]
    if claim.startswith("/"):
        names = [step.replace("~1", "/").replace("~0", "~") for step in claim[1:].split("/")]
    for name in names:
        if isinstance(claims, list):
            claims = claims[int(name)] if name.isdecimal() and int(name) < len(claims) else None
        else:
            claims = claims.get(name) if isinstance(claims, dict) else None
    return claims


def _text(claim: str, value: Any) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, str | int | float):
        return str(value)
    raise _denied(f'claim "{claim}" could not be converted to string')


def _denied(reason: str) -> ConsulError:
    return ConsulError(403, f"Permission denied: {reason}")
