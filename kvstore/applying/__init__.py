"""The implementation of each command: its effect on the state, and its refusals.

- fields: validation of the fields of commands;
- mistakes: exceptions for wrong types in local commands, which are applied without a log index;
- operations, reading, checks: writes, reads and comparisons;
- answers: size limits on results;
- transactions, draft: atomic execution of several operations;
- session_commands: sessions and expiry;
- administration: commands that affect the whole store.
"""
