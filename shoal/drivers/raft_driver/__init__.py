"""Runs `raft.statemachine` on asyncio.

| module | purpose |
|---|---|
| driver.py | the public class: arguments, requests, startup and shutdown |
| checks.py | refuses arguments that would fail silently |
| runner.py | passes inputs to the state machine, and performs its outputs |
| workers.py | the threads for the storage and for the application |
| watches.py | follows `kvstore.Watches` across threads |
| status.py | status, problems and metrics |
| log_messages.py | what the driver logs |

Each object belongs to one thread: the state machine to the event loop, the storage to the disk
thread, and the application to the application thread.
"""
