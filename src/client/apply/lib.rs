//! The client side of the Kubernetes API: kubeconfigs, manifests, server-side apply, ApplySets and readiness.
//!
//! [`files`] reads documents and [`manifest`] validates them into [`manifest::Manifest`]s. Start reading at
//! [`batch::apply`], which sends them to the cluster.
//!
//! ```ignore
//! let access = kubeconfig::access(&kubeconfig::load(&paths)?, None)?;
//! let objects = connect::objects(&access).await?;
//! let applied = batch::apply(&objects, &manifests, &send::options(false, false), |_, _| {}).await;
//! ```

pub mod batch;
pub mod connect;
pub mod custom;
pub mod deletion;
pub mod files;
pub mod grant;
pub mod kubeconfig;
pub mod kubeconfig_file;
pub mod manifest;
pub mod prune;
mod readiness;
pub mod send;
pub mod sets;
#[cfg(test)]
mod tests;
pub mod wait;
