"""The key-value API, watches, locks and recipes, written once for every kind of store.

| module | purpose |
|---|---|
| `store` | `Store`, the interface that a backend implements |
| `kv`, `api` | the public methods: keys and watches; locks and the other recipes |
| `session` | sessions, their renewal, and the removal of their keys |
| `claim` | the waiting line behind locks, semaphores, elections and queues |
| `key_lock` | locks that also lock their key, as clients of version 0.1 expect |
| `acquisition` | one hold, from the request to its release or loss |
| `lock`, `election`, `queue`, `barrier`, `registration`, `view`, `watch` | the public objects |
| `counter` | increments by compare-and-swap |
| `txn` | operations and conditions for `transact` |
"""
