"""The Serf agent, which combines the `memberlist`, `serfevents` and `vivaldi` state machines.

The flags, the RPC protocol, the event handlers and the file formats are compatible with Serf, so
other members, clients and scripts work with both HashiCorp's agent and this agent.

| module | contents |
|---|---|
| agent.py, routing.py, coordinates.py | `SerfAgent`: the three packages as one state machine |
| pool.py | the rules for joining a Consul pool |
| running.py, service.py | `SerfAgent` on the asyncio driver, with files and handlers |
| commands.py | the RPC commands |
| rpc.py, session.py, requests.py, records.py | the RPC server and its message encoding |
| handlers.py, event_filters.py | scripts that are run for events |
| options.py, settings.py | the command line, and the configurations derived from it |
| files.py, snapshots.py | the files that survive a restart |
| journal.py, narration.py | the log |
| process.py | process startup, signal handling and shutdown |
"""
