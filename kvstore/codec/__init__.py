"""Commands and results as bytes.

- codec: messages and their versions;
- command_forms, result_forms: the numbers and fields of each kind;
- value_forms: the values in them;
- records: how the records in them are written;
- wire: what a form is;
- packing: msgpack, bounded.
"""
