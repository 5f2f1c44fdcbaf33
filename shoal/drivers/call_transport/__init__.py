"""`CallTransport`, which carries Raft's messages in the calls of one async function.

`framing` packs messages into bodies without I/O, `link` schedules the calls to one peer, and
`transport` connects both to a driver.
"""
