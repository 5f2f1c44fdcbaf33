"""Run a machine on real sockets: three drivers, and the code that they share."""
