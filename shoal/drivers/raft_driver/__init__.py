"""Runs `raft.statemachine` on asyncio.

| module | purpose |
|---|---|
| driver.py | the public class: arguments, requests, startup and shutdown |
| checks.py | refuses arguments that would fail silently |
| runner.py | passes inputs to the state machine, and performs its outputs |
| commit_notices.py | lets a commit index travel with the next entries |
| workers.py | the threads for the storage and for the application |
| calls.py, reads.py | functions and reads that run on those threads |
| snapshots.py | takes snapshots between other jobs, and retries failed ones |
| load.py, history.py | notice overload, and a store's unlimited history |
| watches.py | follows `kvstore.Watches` across threads |
| health.py | whether the server still follows its cluster |
| status.py | status, problems and metrics |
| log_messages.py | what the driver logs |

The storage runs on the disk thread, and the application on its own. The state machine runs on the
event loop, which lends it to the disk thread for each update of discovery that may block.
"""
