"""DNS-based service discovery, over UDP and TCP.

| module | responsibility |
|---|---|
| resolver | the lookup of answers in the cluster state |
| recursion | forwarding of queries for other domains to upstream servers |
| messages | encoding and decoding; truncation to the client's size limit |
| server | the UDP and TCP listeners |

The modules `rules/dns_*.py` parse DNS names and build the records of an answer.
"""
