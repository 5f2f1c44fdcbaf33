"""Serialising the whole state to a stream of bytes, and restoring it.

- export: presents a point-in-time view of the store's state as rows (mostly tuples);
- snapshot: converts between rows and bytes; row_forms encodes each row;
- frames: the framing of the stream, with checksums that detect corruption;
- importing: builds a state from rows; imported_rows and imported_entries validate each row.
"""
