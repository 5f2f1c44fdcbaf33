"""DNS-based service discovery, over UDP and TCP.

| module | responsibility |
|---|---|
| resolver | the answers, from the state of the cluster |
| recursion | forwarding of queries for other domains to upstream servers |
| messages | encoding and decoding; truncation to the client's size limit |
| server | the sockets |

`rules/dns_*.py` define the meaning of a name and its records.
"""
