"""Pure decisions about the cluster: bootstrap, autopilot and clone detection."""
