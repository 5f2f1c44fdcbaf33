"""Rules over plain values: no state, no time, no network."""
