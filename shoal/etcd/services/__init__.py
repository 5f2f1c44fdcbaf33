"""The gRPC services of etcd's v3 API, whose handlers `shoal.etcd.web.calls` invokes."""
