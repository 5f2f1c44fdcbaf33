"""The replicated state: keys and leases, users and roles, alarms."""
