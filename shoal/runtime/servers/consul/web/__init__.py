"""The HTTP server, its routes, and its request and response types."""
