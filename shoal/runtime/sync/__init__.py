"""The blocking `Member`, `Node` and `connect`, which `shoal.sync` exports."""
