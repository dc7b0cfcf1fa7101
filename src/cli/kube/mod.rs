//! `orc kube`: kubectl's way into the cluster.

pub(crate) mod command;
mod config;
pub(crate) mod flags;
mod kubectl;
