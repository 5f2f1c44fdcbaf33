"""The client port of a ZooKeeper-compatible server.

The package has these modules:

- `connection` handles one client's requests, and uses the modules `authentication` and `audit`.
- `sessions` tracks all clients.
- `writes` replicates the clients' write requests.
- `freshness` delays reads that would miss a recent write.
- `figures` collects the server's metrics.
- `words` (the four-letter commands) and `pages` (the admin server) report those metrics.
- `traffic` counts packets and records latencies.
"""
