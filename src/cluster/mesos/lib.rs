//! Mesos' scheduler API and Marathon's API, as [adapters](orc_kube::adapter) onto Kubernetes objects.
//!
//! A framework is a ConfigMap and its tasks are pods. A Marathon app is a Deployment with its Services, and
//! does not use offers.
//!
//! ```ignore
//! service.serve_adapters(vec![Arc::new(marathon::Marathon::new(clock))]);
//! ```

mod http;
pub mod marathon;
mod pods;
pub mod scheduler;
mod warnings;
