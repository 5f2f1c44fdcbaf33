"""Logins: a program shows who it is by a token of somebody whom Consul trusts.

| module | what it owns |
|---|---|
| jwt.py | auth methods of type `jwt`: their settings, and the check of a token |
| kubernetes.py | the same for `kubernetes`, whose own servers check the token |
| bindings.py | binding rules: the roles and identities that a login brings |
| fetching.py | requests to the servers that issue tokens |
| service.py | a login at a server, from the token to a token of Consul |

Auth methods, binding rules and tokens are records of `state.auth_methods`.
"""
