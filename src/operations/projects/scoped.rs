//! Jobs of a user with a kubeconfig, which gives access to one namespace.

pub(crate) mod check;
pub(crate) mod refusal;
