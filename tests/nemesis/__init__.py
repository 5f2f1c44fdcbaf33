"""Fault injection tests: real clusters in network namespaces, with checked client histories.

See `python -m tests.nemesis --help`. The tests require root, and Debian's iproute2 and nftables.

    hosts.py                 one network namespace per host, and link faults
    disk.py                  loss of unsynced writes in a power cut
    host.py, clients.py      a host's process, and its client workloads
    stores.py, *_store.py    the store interfaces that the clients use
    reads.py                 delayed messages, and a planted stale read
    service/                 a key-value service on `RaftDriver`, and its client
    faults.py                the faults
    load.py                  overload and stalled disks, under an open-loop load on the service
    cluster.py, run.py       all processes, and the recovery times after each fault
    history.py, judge.py     the clients' histories, and their consistency checks
"""
