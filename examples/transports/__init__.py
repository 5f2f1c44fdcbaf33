"""`shoal.drivers.CallTransport` on aiohttp and on gRPC, with their default size limits."""
