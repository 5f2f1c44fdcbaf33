"""Where members and nodes run: on a thread of their own, whatever the application does.

| module | what it owns |
|---|---|
| thread.py | the thread, its event loop, and the ways to call it from other loops and threads |
| calls.py | calls that are under way there, and their answers |
| selector.py | how its loop waits |
| mailbox.py | what one thread hands to another, many things with one wake-up |
| choice.py | which engine a member or node starts on |
| patience.py | how long calls wait, without the time in which their event loop was held up |
| methods.py | methods that run there, with the arguments of the originals |
| threads.py | threads for single calls that block |
| forks.py | what a forked process must let go |
"""
