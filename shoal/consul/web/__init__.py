"""The HTTP server, its routes, and its requests and answers as values."""
