"""The client's side. It imports nothing of `server`.

| Module | Job |
|---|---|
| `http_client` | `HttpClient` |
| `store_session` | the transport of `shoal.connect` |
| `queries` | repeats a query at one server after another |
| `streams` | carries each call over its server's stream, or as a POST |
| `stream` | the client's end of a stream |
| `call` | one request to one server |
| `pool` | the connections |
| `names` | resolves host names |
"""
