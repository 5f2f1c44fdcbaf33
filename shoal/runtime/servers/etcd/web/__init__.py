"""The client port: gRPC, the JSON gateway, and status pages for operators."""
