"""A Consul: servers, agents, catalog, health, keys and sessions, with the interfaces of Consul.

    shoal consul agent -dev

| folder | what it owns |
|---|---|
| endpoints | the answers of HTTP: a module for each family of paths, a function for each path |
| state | the writes and queries on the replicated tree; pure |
| rules | filters, durations, shapes of records: rules over plain values; pure |
| page | the web page at `/ui/` |
| templates | files that are written from services and keys |
| logins | auth methods, and the way from their tokens to those of Consul |
| web | requests and answers as values, routes, and the server around them |
| checks | the health checks that an agent runs |
| dns | names and services over DNS |
| agent | the parts of an agent, its configuration, and the way of requests to the state |
| command | `shoal consul ...` |

`web.server` receives a request, and finds its function in `endpoints`. That calls a function of
`state` by `agent.read`, which runs it on one server's copy, or by `agent.write`, which runs it on
every server when the log is applied.
"""
