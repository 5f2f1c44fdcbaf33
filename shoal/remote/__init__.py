"""Clients that use a store without joining its cluster: `shoal.connect`.

| module | contents |
|---|---|
| client.py | `connect` and `Client` |
| url.py | the URLs of stores |
| base.py | what the backends have in common |
| inline.py | requests on the thread of a blocking caller |
| shoal.py | the backend for `shoal://` |
| etcd/ | the backend for `etcd://` and `etcds://` |
"""
