"""`TcpTransport`, which carries Raft's messages over TCP and TLS.

Each server opens one connection to each peer, and sends its messages only on that one. `link` is
the side that opens a connection, `listener` the side that accepts it, and `connection` what they
share. `frames` and `window` do no I/O. `transport` connects them all to a driver.
"""
