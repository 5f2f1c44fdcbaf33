"""The command `shoal agent`, which runs a `SerfAgent` as a process.

The RPC protocol, the event handlers and the file formats are compatible with HashiCorp's Serf
agent, so the same clients and scripts work with both agents. The two agents can also share a
cluster. This agent accepts most of Serf's flags; `options.py` lists the unsupported flags.

| module | contents |
|---|---|
| running.py, service.py | runs `SerfAgent` with asyncio, including file I/O and event handlers |
| commands.py | the RPC commands |
| rpc.py, session.py, requests.py, records.py | the RPC server and its message encoding |
| handlers.py, event_filters.py | scripts that are run for events |
| options.py, settings.py | flags and configuration files, and the resulting protocol settings |
| files.py, snapshots.py | the files that survive a restart |
| journal.py, narration.py | the log |
| process.py | process startup, signal handling and shutdown |
"""
