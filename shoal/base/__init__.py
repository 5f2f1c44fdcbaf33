"""Internal helpers that the toolkit's glue and the runtime share.

`engine` is the background I/O thread, `net` has sockets and TLS, `parsing` reads arguments and
files, and `process` supports commands. They import nothing else of `shoal` but `errors`. A helper
that only the runtime needs belongs in `shoal.runtime`.
"""
