"""Access control: which token may do what, as in Consul.

This is for programs that build their own service on a `Store`. Shoal's Consul server uses the rule
language and the authorizer, but keeps its own tokens, policies and roles.

- rules: policies, roles and tokens, as plain values;
- a parser for HCL, HashiCorp's configuration language;
- a parser for rules;
- Consul's legacy tokens of 2014;
- the combined effect of a set of rules;
- the replicated tables, and the permission that each operation requires.
"""
