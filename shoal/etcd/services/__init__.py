"""The services of etcd's v3 API, each implemented as methods for `shoal.etcd.web.calls`."""
