"""The backend that `connect` uses for `postgresql://` URLs.

| module | contents |
|---|---|
| factory.py | creates the backend, or the simulator's replacement |
| backend.py | `PostgresqlBackend`: reads, writes, watches and leases |
| schema.sql, schema.py | the tables, and the routines that execute commands |
| requests.py, results.py | conversion between `kvstore` objects and the routines' JSON |
| sender.py | batches and retries on one connection |
| hints.py | wakes watches, by notifications and polling |
| connection.py | the only module that uses psycopg |
| url.py | libpq's URLs, with the additional parameter `schema` |
"""
