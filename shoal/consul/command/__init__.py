"""`shoal consul ...`: one module for each command."""
