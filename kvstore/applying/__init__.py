"""The implementation of each command: its effect on the store, and the errors that it returns.

The modules are:

- fields: validation of the fields of commands;
- mistakes: exceptions for fields and arguments of the wrong type;
- first_time: handling of TTLs that are set before any command has supplied the current time;
- operations, reading, checks: writes, reads and comparisons;
- readable_keys: the keys of a range that a token may read;
- answers: size limits on results;
- transactions, draft: atomic execution of several operations;
- session_commands: sessions and expiry;
- administration: commands that affect the whole store.
"""
