"""Encoding and decoding of commands and results.

- codec: messages and their versions;
- command_forms, result_forms: the numbers and fields of each kind;
- the values inside commands and results;
- the encoding of records;
- `Form`, the field layout of one class;
- msgpack with resource limits.
"""
