//! `orc kube`: kubectl access to the cluster.

pub(crate) mod command;
mod config;
pub(crate) mod credential;
mod deletion;
pub(crate) mod flags;
mod kubectl;
