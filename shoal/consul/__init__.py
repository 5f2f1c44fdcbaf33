"""A Consul-compatible agent and server: service catalog, health checks, keys and sessions.

    shoal consul agent -dev

| folder | responsibility |
|---|---|
| endpoints | HTTP handlers: a module for each family of paths, a function for each path |
| state | the writes and queries on the replicated tree; pure |
| rules | filters, durations, shapes of records: rules over plain values; pure |
| page | the web page at `/ui/` |
| templates | files that are written from services and keys |
| logins | auth methods, and the exchange of their bearer tokens for Consul tokens |
| web | HTTP requests, responses, routing and the server |
| checks | the health checks that an agent runs |
| dns | names and services over DNS |
| agent | the agent's components, its configuration, and its access to the state |
| command | `shoal consul ...` |

`web.server` receives a request, and finds its function in `endpoints`. The handler calls a function
of `state` through `agent.read` or through `agent.write`. A read runs on one server's replica. A
write runs on every server when its log entry is applied.
"""
