//! Authentication and authorization.
//!
//! `authenticator` resolves a client certificate or bearer token to a user, and `jwt` implements service
//! account tokens. `rules` holds the built-in authorization rules, over the types in `decision`. `node` is
//! the node authorizer, whose decisions depend on stored objects. The other modules implement RBAC, ABAC,
//! OIDC, static tokens and webhooks.

pub mod authenticator;
pub mod decision;
pub mod jwt;

pub(crate) mod abac;
pub(crate) mod chain;
pub(crate) mod default_roles;
pub(crate) mod node;
pub(crate) mod node_storage;
pub(crate) mod oidc;
pub(crate) mod policy_rule;
pub(crate) mod rbac;
pub(crate) mod rules;
pub(crate) mod static_tokens;
pub(crate) mod webhook;

#[cfg(test)]
mod credential_sequence_tests;
#[cfg(test)]
mod credential_tests;
mod jws;
mod oidc_keys;
