"""ACL policies of real programs."""

from __future__ import annotations

from typing import Final

#: The rules that Vault's manual gives its storage, and what that asks for.
VAULT: Final = """
    key_prefix "vault/" { policy = "write" }  session_prefix "" { policy = "write" }
    service "vault" { policy = "write" }      agent_prefix "" { policy = "read" }
"""
