"""Short example programs."""
