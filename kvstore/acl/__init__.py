"""Access control with tokens, policies and roles, modelled on Consul's ACLs.

This package is for programs that build their own service on a `Store`. Shoal's Consul server uses
the rule language and the authorizer, but stores its own tokens, policies and roles.

- rules: policies, roles and tokens, as plain values;
- hcl: a parser for HCL, HashiCorp's configuration language;
- language: a parser for rules;
- legacy: Consul's legacy tokens of 2014;
- authorizer: the combined effect of a set of rules;
- access: the replicated tables, and the permission that each operation requires.
"""
