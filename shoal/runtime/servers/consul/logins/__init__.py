"""Logins: a program authenticates with a bearer token from a trusted token issuer.

| module | responsibility |
|---|---|
| jwt.py | the settings and the token verification of `jwt` auth methods |
| kubernetes.py | `kubernetes` auth methods, for which the Kubernetes API verifies the token |
| bindings.py | binding rules: the roles and identities that a login grants |
| fetching.py | requests to the servers that issue tokens |
| service.py | the exchange of a bearer token for a Consul token, on a server |

The module `state.auth_methods` stores auth methods, binding rules and the Consul tokens that logins
create.
"""
