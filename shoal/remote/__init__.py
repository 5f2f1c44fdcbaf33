"""Clients that use a store without joining its cluster."""
