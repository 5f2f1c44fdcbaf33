"""What all servers of a cluster have in common: keys and leases, users and roles, alarms."""
