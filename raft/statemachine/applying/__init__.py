"""Runs the machine's tasks on the user's application.

This code runs on the application's thread, and never sees `Raft`. Of the other folders, it may
import only `replicated`.

- `applier`: runs the tasks.
- `caller`: calls the application; `calls`: the arguments of its methods.
- `checkpoints`: applications that store their own state.
- `chunks`: chunked and concurrent snapshots.
"""
