"""The runtime's backends of `shoal.connect`, which `shoal.remote` loads on their first use.

| module | contents |
|---|---|
| shoal.py | the backend for `shoal://` |
| postgresql/ | the backend for `postgresql://` |
| etcd/ | the backend for `etcd://` and `etcds://` |
| background_store.py | their start and stop on the background thread |
| inline.py | runs a blocking request directly on the calling thread |
"""
