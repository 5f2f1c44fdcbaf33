"""The programs that run other projects' libraries and clients in the benchmarks."""
