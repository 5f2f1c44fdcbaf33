"""The background I/O thread (the engine), on which members and nodes run.

| module | purpose |
|---|---|
| `thread` | the thread, its event loop, and the ways to call it from other loops and threads |
| `selector` | releases the thread's lock while its loop waits, and adapts it to gevent |
| `calls` | calls that are in flight on the thread, and their results |
| `mailbox` | passes many function calls to another thread with one wake-up |
| `latch` | a one-time signal between threads and event loops |
| `backend` | selects where members run: on the background I/O thread, or in a simulator |
| `deadlines` | timeouts that exclude the time in which their event loop was blocked |
| `executor` | runs each blocking call in a new thread |
| `fork` | detects a fork, and closes inherited file descriptors in the child |
"""
