//! Deploying with a kubeconfig, which gives access to one namespace through the cluster port.

pub mod check;

pub mod dial;
pub mod leftovers;
