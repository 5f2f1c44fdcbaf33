"""The replays of `shoal.visualise`."""
