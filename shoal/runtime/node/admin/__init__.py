"""Operator commands for a running cluster: status, removal, leadership, snapshots and backups."""
