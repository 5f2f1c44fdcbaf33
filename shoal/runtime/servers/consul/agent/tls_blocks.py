"""Resolves the `tls` block of Consul 1.12 and later into the agent's TLS settings.

Source: Consul's reference "TLS configuration parameters".
"""

from __future__ import annotations

from typing import Any, Final

_FILES: Final = ("ca_file", "ca_path", "cert_file", "key_file")
_HTTPS_ONLY: Final = ("tls_min_version", "tls_cipher_suites")
_RPC_ONLY: Final = ("verify_outgoing", "verify_server_hostname")

#: The keys that take effect in each block. They are parsed like the top-level keys of that name.
BLOCKS: Final = {
    "tls.defaults": (*_FILES, "verify_incoming", *_HTTPS_ONLY, *_RPC_ONLY),
    "tls.https": (*_FILES, "verify_incoming", *_HTTPS_ONLY),
    "tls.internal_rpc": (*_FILES, "verify_incoming", *_RPC_ONLY),
}


def resolve_tls(values: dict[str, Any]) -> None:
    """Replace the blocks in `values` with attributes of `Settings`.

    In any order of files, `tls.https` and `tls.internal_rpc` override `tls.defaults`, which
    overrides the top-level keys.
    """
    defaults, https, rpc = (values.pop(block, {}) for block in BLOCKS)
    values.update(defaults)
    if "verify_incoming" in https | rpc:
        both = values.pop("verify_incoming", False)
        for name, block in (("verify_incoming_https", https), ("verify_incoming_rpc", rpc)):
            values[name] = block.pop("verify_incoming", both or values.get(name, False))
        values["verify_incoming"] = values["verify_incoming_https"] & values["verify_incoming_rpc"]
    values["https_files"] = {
        name: https.pop(name, values.get(name)) for name in _FILES if name in https | rpc
    }
    values.update(https | rpc)
