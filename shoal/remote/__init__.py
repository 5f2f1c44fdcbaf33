"""Clients that use a store without joining its cluster: `shoal.connect`.

| module | contents |
|---|---|
| client.py | `connect` and `Client` |
| url.py, postgresql_url.py | the URLs of stores |
| base.py | what the backends have in common |
| https_factory.py, http_backend.py | the backend for the toolkit's servers |
| token_admin.py, token_changes.py | its access tokens, and the order of their changes |
| write_order.py | its cancelled writes |
| thread_renewed_sessions.py | its renewals while the loop is blocked |
"""
