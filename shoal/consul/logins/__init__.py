"""Logins: a program authenticates with a bearer token from an issuer that Consul trusts.

| module | responsibility |
|---|---|
| jwt.py | auth methods of type `jwt`: their settings, and the check of a token |
| kubernetes.py | auth methods of type `kubernetes`, whose API server checks the token |
| bindings.py | binding rules: the roles and identities that a login grants |
| fetching.py | requests to the servers that issue tokens |
| service.py | the exchange of a bearer token for a Consul token, on a server |

Auth methods, binding rules and tokens are records of `state.auth_methods`.
"""
