"""Names and services over DNS, on UDP and TCP.

| module | what it owns |
|---|---|
| resolver | the answers, from the state of the cluster |
| recursion | questions about other names, which other servers answer |
| messages | questions and answers as bytes, cut to the size that the client accepts |
| server | the sockets |

`rules/dns_*.py` define the meaning of a name and its records.
"""
