"""The part of HTTP/2 that a gRPC server needs, without sockets.

`connection` takes what a client sends, and has it answered by `sending`; `frames` and `headers` are
read and written there.
"""
