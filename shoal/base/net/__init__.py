"""Network helpers of the glue and the runtime: addresses, sockets, listeners and TLS."""
