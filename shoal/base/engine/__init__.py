"""The background I/O thread (the engine), on which members and nodes run.

| module | purpose |
|---|---|
| `thread` | the thread, its event loop, and the ways to call it from other loops and threads |
| `calls` | calls that are in flight on the thread, and their results |
| `mailbox` | passes many function calls to another thread with one wake-up |
| `latch` | a one-time signal between threads and event loops |
| `backend` | selects where members run: on the background I/O thread, or in a simulator |
| `deadlines` | timeouts that exclude the time in which their event loop was blocked |
| `executor` | runs each blocking call in a new thread |
| `fork` | closes inherited file descriptors in a forked child |
"""
