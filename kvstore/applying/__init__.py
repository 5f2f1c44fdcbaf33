"""What each command does to the state, or why it is refused.

- validation of the fields of commands;
- exceptions for a program's own commands, where a log entry would get a refusal;
- operations, reading, checks: one key, one selection, one comparison;
- size limits on results;
- atomic execution of several operations;
- sessions and expiry;
- administration: the store as a whole.
"""
