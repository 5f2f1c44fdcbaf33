"""Replicated objects: an application's own classes as replicated state machines.

A command is a call of a `@shoal.writes` method. Commands use the same Raft log and Raft client
sessions as the key-value store. The I/O thread validates commands and filters out duplicates, but
does not execute commands. A thread pool does, one at a time for each object, so that Raft and
the store keep running during a slow command.

| module | purpose |
|---|---|
| `definition` | `writes`, `reads`, and the codecs that are derived from a class's annotations |
| `contracts` | whether two classes have equivalent commands and the same stored format |
| `fingerprints`, `guards`, `schemas` | a contract's parts: source, tested versions, and types |
| `context` | the time, random numbers and version of the current command |
| `handle` | `Replicated`, through which applications call methods |
| `batching` | combines concurrent calls into one log entry |
| `messages` | the formats of requests, log entries and responses |
| `exceptions` | how a method's exception reaches its caller |
| `values` | detects values that encoding would change |
| `sharing` | preserves shared references across a snapshot |
| `state_codec` | incremental snapshots and checksums of an object's state |
| `instance` | one server's copy of one object |
| `journal` | stands in for a copy that a snapshot cannot wait for or encode |
| `replica` | a server's replicated state: the store and the objects, saved in one snapshot |
| `manifests` | the classes that each server publishes |
| `admission` | whether the leader accepts a call |
| `catch_up` | unblocks a copy that lacks the code for logged calls |
| `clean_stop` | the record that a server's snapshot contains all that it has acknowledged |
| `watches` | reads that wait for a change |
| `interfaces` | what the service needs from the node |
| `workers`, `scheduler` | the thread pool, and the hand-over of work to and from it |
| `health`, `housekeeping`, `stopping` | reports, the work that follows a change, and a clean stop |
| `service` | serves requests |
"""
