"""Pure functions on plain values: no state, clock or network."""
