"""Serialising the whole state to a stream of bytes, and restoring it.

The state is exported as rows. A row is usually a tuple, and describes one item, such as a key or a
change. This package has the following modules:

- `export` presents a point-in-time view of the store's state as rows;
- `state_digest` hashes those rows;
- `snapshot` converts between rows and bytes, and uses `row_forms` to encode each row;
- `frames` splits the stream into frames, with checksums that detect corruption;
- `importing` builds a state from rows, which `imported_rows` and `imported_entries` validate.
"""
