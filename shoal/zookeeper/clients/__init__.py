"""The client port of a ZooKeeper-compatible server.

`connection` handles one client's requests, using `authentication` and the `audit` log. `sessions`
tracks all clients, `writes` replicates their write requests, and `freshness` delays reads that
would miss a recent write. The four-letter commands (`words`) and the admin server (`pages`) report
the server's metrics (`figures`). `traffic` counts packets and latencies.
"""
