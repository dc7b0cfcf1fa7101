//! Deploying with a kubeconfig, which gives access to one namespace through the cluster port.

pub(crate) mod check;
pub(crate) mod confined;
pub mod dial;
pub(crate) mod refusal;
