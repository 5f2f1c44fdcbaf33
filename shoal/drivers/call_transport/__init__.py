"""`CallTransport`, which carries Raft's messages in the calls of one async function.

`framing` packs messages into bodies without I/O, `link` schedules the calls to one peer within the
limits of `congestion`, and `transport` connects them to a driver.
"""
