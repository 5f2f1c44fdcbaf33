"""A key-value service on `RaftDriver` with an HTTPS front: the cluster of `--kind service`."""
