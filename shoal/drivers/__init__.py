"""Run a state machine on real sockets: three drivers, and the code that they share."""
