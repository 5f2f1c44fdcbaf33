"""Regular expressions in Go's syntax for the tag filters of queries, with a bounded search cost."""
