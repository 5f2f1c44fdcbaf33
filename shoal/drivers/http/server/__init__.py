"""The server's side. It imports nothing of `client`.

| Module | Job |
|---|---|
| `clients_port` | `serve_clients` |
| `connections` | TLS, and the queue for handshakes |
| `routes` | the HTTP routes |
| `served_stream` | the server's end of a stream |
| `served_call` | a call that is not yet answered |
| `call_handlers` | decides who answers each call |
| `gathering` | lets many calls share one piece of work |
| `availability` | moves clients away from a server that is cut off |
| `transfers` | limits the memory of large bodies |

The other modules need kvstore, so `call_handlers` imports them only for a store:

| Module | Job |
|---|---|
| `changes`, `shared_polls` | answer long polls |
| `job_waiters` | keeps the idle workers of queues |
| `confirmations` | answers the call `confirm` |
| `renewals` | answers the call `renew` |
| `access` | checks tokens |
"""
