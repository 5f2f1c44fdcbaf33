"""The commands of `shoal store` for the runtime's servers and their data directories."""
