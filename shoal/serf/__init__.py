"""`SerfAgent`, which combines `memberlist`, `serfevents` and `vivaldi` without I/O."""
