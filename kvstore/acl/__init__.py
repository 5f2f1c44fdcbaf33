"""Access control with tokens, policies and roles, modelled on Consul's ACLs.

This package is for programs that build their own service on a `Store`. Shoal's Consul server uses
this package's HCL parser and authorizer, but stores its own tokens, policies and roles.

- rules: policies, roles and tokens, as plain values;
- hcl: a parser for HCL, HashiCorp's configuration language;
- language: a parser for access control rules;
- legacy: conversion of ACL tokens from before Consul 1.4;
- compiled: the rules of policies, compiled for fast look-ups;
- authorizer: access decisions based on the merged rules of several policies;
- access: the replicated tables of policies, roles and tokens, and the permission that each
  operation requires;
- credentials: actors that prove their token's secret;
- lockout: the check for commands that would leave no administrator.
"""
