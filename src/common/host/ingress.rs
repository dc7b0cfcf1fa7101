//! HTTP routes: user-facing settings, the route table that the proxy serves, and the status that it reports.

pub mod access;
mod api;
pub mod federation;
pub mod hosts;
pub mod htpasswd;
pub mod policies;
pub mod replacement;
pub mod settings;
pub mod table;
pub mod traffic;

pub use crate::ingress::api::{
    CanaryState, CertificateHandover, CertificateState, ClusterRoutes, Ingress, LocalIngress,
    RouteChanges, RouteReport, RouteStatus, RoutedService, RoutingProblem, STALLED_PROXY,
    ServiceNames, ServiceRoutes, SyncReply, SyncRequest, refused_port_message,
};
