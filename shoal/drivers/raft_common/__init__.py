"""What `RaftDriver` and `GroupsDriver` share. Their transport and discovery also use it.

| module | purpose |
|---|---|
| base.py | the life cycle: the block, the timer, the disk thread and the stop |
| checks.py | refuses arguments that would fail silently |
| errors.py | the exception of a request |
| extensions.py | holds back the requests for an extension that is not active |
| workers.py, gil.py | the threads, and their share of the GIL |
| calls.py | functions that run on those threads |
| log_messages.py, administration.py | what the drivers log; the second needs kvstore |
"""
