"""Three drivers that run the sans-I/O state machines, and the code that the drivers share."""
