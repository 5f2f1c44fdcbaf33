"""The background I/O thread (the engine), which runs members and nodes outside the application.

| module | purpose |
|---|---|
| `thread` | the thread, its event loop, and the ways to call it from other loops and threads |
| `calls` | calls that are in flight there, and their results |
| `mailbox` | hands many functions to another thread with one wake-up |
| `latch` | a one-time signal between threads and event loops |
| `backend` | which engine a member or node starts on |
| `deadlines` | timeouts that exclude the time in which their event loop was blocked |
| `executor` | threads for single blocking calls |
| `fork` | what a forked process must close |
| `public` | hides former names from `help()` and editors |
"""
