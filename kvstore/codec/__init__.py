"""Encoding and decoding of commands and results.

- codec: messages and their versions;
- command_forms, result_forms: the numbers and fields of each kind;
- value_forms: the values inside commands and results;
- records: the encoding of records;
- wire: `Form`, the field layout of one class;
- packing: msgpack with resource limits.
"""
