"""Other datacenters: the pool of all their servers, and how requests get there."""
