"""Sans-I/O logic for managing the cluster: bootstrap, autopilot and clone detection."""
