//! The ingress controller. The leader compiles Ingresses, HTTPRoutes and the annotations of Services into one route
//! table and sends it to every node, so only managers read the Secrets' objects. It runs beside the other
//! controllers, because it acts on traffic.

mod class;
mod compile;
mod gateway;
mod http_route;
mod ingresses;
mod nodes;
mod policies;
mod ports;
mod run;
mod vault;
mod view;
mod workloads;

#[cfg(test)]
mod tests;

pub use nodes::Connect;
pub use run::run;
