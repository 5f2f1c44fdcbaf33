"""The services of etcd's version 3 API, each as methods for `shoal.etcd.web.calls`."""
