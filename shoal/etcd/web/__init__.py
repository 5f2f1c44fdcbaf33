"""The port that clients connect to: gRPC, the same as JSON, and pages for operators."""
