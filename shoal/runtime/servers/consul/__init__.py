"""A Consul-compatible agent and server: service catalog, health checks, keys and sessions.

    shoal consul agent -dev

| folder | responsibility |
|---|---|
| endpoints | HTTP handlers: one module per group of paths, and one function per endpoint |
| state | deterministic functions that read and write the replicated state |
| rules | pure functions that parse and validate filters, durations and request bodies |
| page | the web page at `/ui/` |
| templates | rendering of template files with service and key-value data |
| logins | auth methods, and the exchange of their bearer tokens for Consul tokens |
| web | HTTP requests, responses, routing and the server |
| checks | the health checks that an agent runs |
| dns | DNS lookups of nodes and services |
| wan | the WAN gossip pool, and request forwarding to other datacenters |
| agent | the agent process, its configuration, and its access to the state |
| command | `shoal consul ...` |

`web.server` receives a request, and finds the request's handler in `endpoints`. To use the
replicated state, the handler calls a function of `state` through `Agent.read` or `Agent.write`. A
read function runs on one server's replica. A write function runs on every server when the write's
log entry is applied.
"""
