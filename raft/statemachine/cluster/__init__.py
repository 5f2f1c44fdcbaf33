"""One server's part in running the cluster: its members, versions, digests and time.

This code runs on the machine's thread. Of the other folders, it may import `requests` and
`replicated`.

- `initial`: a cluster's first configuration and snapshot.
- `membership`: adding and removing servers (section 4.2.1 of Ongaro's dissertation).
- `monitor`: the entries that activate versions and compare digests.
- `comparison`: the comparison of digests that a restarted or new server awaits.
- `timekeeper`: the leader's timestamps and deadlines.
- `inbox`: rejects malformed messages, and those of another cluster.
"""
