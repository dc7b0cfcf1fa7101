//! `orc compose bridge convert`: a Compose project as manifests for any Kubernetes cluster.
//!
//! Services take the same path as in `orc up --cluster`, through a Swarm `ServiceSpec` to a pod. This module
//! adds what an orc cluster provides in other ways: claims, load balancers and network policies.

pub mod bundle;
pub mod directory;
mod network;
mod portable;
#[cfg(test)]
mod tests;
pub mod transform;
