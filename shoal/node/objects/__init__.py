"""Replicated objects: an application's own classes as replicated state machines.

A command is a call of a `@shoal.writes` method. Commands use the same Raft log and Raft client
sessions as the key-value store. The I/O thread validates commands and filters out duplicates, but
does not execute commands. Each object has a dedicated thread that executes its commands, so that
Raft and the store keep running during a slow command.

| module | purpose |
|---|---|
| `definition` | `writes`, `reads`, and the codecs that are derived from a class's annotations |
| `context` | the time and the random numbers of the current command |
| `handle` | `Replicated`, through which applications call methods |
| `batching` | combines concurrent calls into one log entry |
| `messages` | the formats of requests, log entries and responses |
| `exceptions` | how a method's exception reaches its caller |
| `state_codec` | incremental snapshots and checksums of an object's state |
| `instance` | one server's copy of one object |
| `replica` | a server's replicated state: the store and the objects, saved in one snapshot |
| `manifests` | the methods that each server supports |
| `service` | runs the objects' threads, validates commands, and compares the servers' copies |
"""
