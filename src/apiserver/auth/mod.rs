//! Who asks, and what they may do.
//!
//! `user` is what everything else speaks of; `authenticator` finds it from a certificate or a bearer token
//! (`jwt`: those of service accounts), and asks again while a request lasts; `rules` is the table of
//! who may do what (`decision`: its questions and answers), and `node` what a machine may do beyond it, which depends on the objects themselves.

pub mod authenticator;
pub mod decision;
pub mod jwt;

pub(crate) mod abac;
pub(crate) mod default_roles;
pub(crate) mod node;
pub(crate) mod oidc;
pub(crate) mod policy_rule;
pub(crate) mod rbac;
pub(crate) mod rules;
pub(crate) mod static_tokens;
pub(crate) mod webhook;

mod jws;
mod oidc_keys;
