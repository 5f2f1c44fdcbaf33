"""Access control: which token may do what, as in Consul.

This is for programs that build their own service on a `Store`. Shoal's Consul server uses the rule
language and the authorizer, but keeps its own tokens, policies and roles.

- rules: policies, roles and tokens, as plain values;
- hcl: the language of HashiCorp's files, read;
- language: rules as text, read;
- legacy: tokens of the model of 2014;
- authorizer: what rules grant together;
- access: the tables of the state, and the right that each operation needs.
"""
