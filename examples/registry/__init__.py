"""A service registry from the five packages. `docs/how-to/discover-services.md` explains it.

Read the files in this order. The first six do no I/O, and `test_registry.py` simulates them.

    messages.py    the requests and replies
    member.py      the gossip that servers and agents share
    agent.py       keeps a host's services registered
    catalogue.py   decides what the servers write to the store
    server.py      replicates the store, and answers requests
    client.py      retries a request until a server answers
    udp.py         the socket and its encryption, the clock and the signals
    cli.py         the command line
    demo.py        the demonstration

To add a request, add it and its reply to `Request` and `Reply` in `messages.py`, a case to
`Server._begin`, and a command to `cli.py`. The client retries after 0.5 s, so a delayed duplicate
of a write can revert a newer value. Give each write a version, as `catalogue.py` does.
"""
