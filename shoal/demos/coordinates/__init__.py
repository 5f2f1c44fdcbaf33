"""Network coordinates at work: an internet in memory, a table, a map."""
