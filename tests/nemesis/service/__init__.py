"""A key-value service on `shoal.drivers.RaftDriver`; see docs/how-to/asyncio-service.md."""
