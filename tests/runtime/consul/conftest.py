"""The replay scripts are programs, not test modules."""

collect_ignore = ["recordings"]
