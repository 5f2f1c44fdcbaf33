"""Applies reloadable settings, and registers the services and checks from configuration files."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

import attrs

from shoal.runtime.servers.consul.agent.error_texts import ConfigurationError
from shoal.runtime.servers.consul.agent.keys import KEYS
from shoal.runtime.servers.consul.agent.local import LocalState
from shoal.runtime.servers.consul.agent.settings import Settings
from shoal.runtime.servers.consul.rules.definitions import (
    Definition,
    Invalid,
    read_service,
    validate_check,
)

#: The settings that a reload applies. Other settings take effect at the agent's next start.
RELOADED: Final = (
    "acl_tokens",
    "checks",
    "discard_check_output",
    "dns_config",
    "http_max_conns_per_client",
    "log_level",
    "node_meta",
    "services",
    "watches",
)

#: The settings that a reload applies to HTTPS, but not to connections between agents.
RELOADED_FOR_HTTPS: Final = (
    "ca_file",
    "ca_path",
    "cert_file",
    "key_file",
    "tls_cipher_suites",
    "tls_min_version",
    "verify_incoming",
    "verify_incoming_https",
)

#: Maps each attribute of `Settings` to the first configuration key that sets it.
_KEYS: Final = {key.name: key.key for key in reversed(KEYS) if key.name != "tagged_addresses"}

_SCRIPTS: Final = "Scripts are disabled on this agent; to enable, configure"


def renewed(settings: Settings, read: Settings) -> Settings:
    """Return a copy of `settings` in which the reloadable settings are updated.

    The new values come from `read`, the settings that were just read for a reload.
    """
    return attrs.evolve(settings, **{name: getattr(read, name) for name in RELOADED})


def restart_warning(running: Settings, read: Settings) -> str:
    """Return a warning that names the changed settings that need a restart; "" if there is none."""
    names = [
        _KEYS.get(field.name, field.name)
        + (" (already in effect for HTTPS)" if field.name in RELOADED_FOR_HTTPS else "")
        for field in attrs.fields(Settings)
        if getattr(running, field.name) != getattr(read, field.name)
        and field.name not in {"https_files", "without_effect", "verify_incoming_https"}
    ]
    if not names:
        return ""
    return f"These changed settings take effect only after a restart: {', '.join(names)}"


def no_effect_warning(settings: Settings) -> str:
    """Return a warning that names the settings without effect; "" if there is none."""
    names = ", ".join(dict.fromkeys(settings.without_effect))
    return names and f"These settings have no effect in Shoal: {names}"


def changed_tokens(
    before: Settings, settings: Settings, present: Mapping[str, str]
) -> dict[str, str]:
    """Return the agent's ACL tokens whose secrets differ between `before` and `settings`.

    `present` maps token names to the secrets that the agent currently uses, and the result maps
    token names to new secrets. A token that is unchanged in the configuration files is omitted, so
    that a reload does not overwrite a secret that was set over HTTP. A token that was removed from
    the files maps to "" if the agent still uses the secret from the files. If the secret has since
    been changed over HTTP, the token is omitted.
    """
    known, read = before.acl_tokens, settings.acl_tokens
    changed = {name: token for name, token in read.items() if known.get(name) != token}
    gone = {name for name, token in known.items() if present.get(name) == token} - read.keys()
    return changed | dict.fromkeys(gone, "")


def validate_definitions(settings: Settings) -> None:
    """Raise `ConfigurationError` if a configured service or check is invalid."""
    settings = attrs.evolve(settings, enable_local_script_checks=True)  # a flag may enable them
    for definition in settings.services:
        _service(settings, definition)
    for definition in settings.checks:
        _check(settings, definition)


def register_files(local: LocalState, settings: Settings) -> None:
    """Register the configured services and checks, and remove those no longer configured.

    Services and checks that were registered over HTTP are kept, unless a configuration file defines
    the same ID. Removing a service also removes all of the service's checks.

    Raises:
        ConfigurationError: A definition is invalid; nothing has changed.
    """
    services = [_service(settings, definition) for definition in settings.services]
    checks = [_check(settings, definition) for definition in settings.checks]
    known = {service["ID"] for service, _, _ in services}
    for definition in checks:
        service_id = definition.get("ServiceID", "")
        if service_id and service_id not in known | local.services.keys():
            reason = f'ServiceID "{service_id}" does not exist'
            raise ConfigurationError(f'Failed to register check "{definition["Name"]}": {reason}')

    kept = set()
    for service, its_checks, token in services:
        kept |= local.add_service(service, its_checks, token, is_from_file=True)
    for definition in checks:
        local.add_check(definition, definition.get("Token", ""), is_from_file=True)
        kept.add(definition.get("CheckID") or definition["Name"])
    for id_, known_service in [*local.services.items()]:
        if known_service.is_from_file and id_ not in known:
            local.remove_service(id_)
    for check_id, check in [*local.checks.items()]:
        if check.is_from_file and check_id not in kept:
            local.remove_check(check_id)


def _service(
    settings: Settings, definition: Mapping[str, Any]
) -> tuple[Definition, list[Definition], str]:
    try:
        service, checks = read_service(dict(definition))
    except Invalid as error:
        name = definition.get("Name", "")
        raise ConfigurationError(f'Failed to register service "{name}": {error}') from None
    _check_scripts(settings, checks)
    return service, checks, definition.get("Token", "")


def _check(settings: Settings, definition: Mapping[str, Any]) -> Definition:
    name = definition.get("Name") or definition.get("CheckID") or ""
    if not name:
        raise ConfigurationError('Failed to register check "": Missing check name')
    try:
        validate_check(dict(definition))
    except Invalid as error:
        raise ConfigurationError(f'Failed to register check "{name}": {error}') from None
    _check_scripts(settings, [definition])
    return {**definition, "Name": name}


def _check_scripts(settings: Settings, checks: Iterable[Mapping[str, Any]]) -> None:
    is_allowed = settings.enable_script_checks or settings.enable_local_script_checks
    if not is_allowed and any(check.get("ScriptArgs") for check in checks):
        names = "'enable_script_checks' or 'enable_local_script_checks'"
        raise ConfigurationError(f"{_SCRIPTS} {names} to true")
