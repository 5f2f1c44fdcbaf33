"""The simulated world: hosts, network, disks, event loop and faults."""
