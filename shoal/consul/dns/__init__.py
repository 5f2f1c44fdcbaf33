"""Names and services over DNS, on UDP and TCP.

| module | responsibility |
|---|---|
| resolver | the answers, from the state of the cluster |
| recursion | questions about other names, which other servers answer |
| messages | encoding and decoding; truncation to the client's size limit |
| server | the sockets |

`rules/dns_*.py` define the meaning of a name and its records.
"""
