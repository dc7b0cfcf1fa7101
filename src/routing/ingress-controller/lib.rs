//! The ingress controller. The leader compiles Ingresses, Gateways and Service annotations into one route
//! table and sends it to every node, so only managers read the Secret objects. It runs outside the controller
//! driver, because it also reacts to traffic.

mod backend_tls;
mod class;
mod compile;
mod endpoints;
mod foreign;
mod gateway;
mod hosts;
mod http_route;
mod ingresses;
mod internal;
mod nginx;
mod nodes;
mod ownership;
mod parents;
mod policies;
mod ports;
mod references;
pub mod review;
mod rules;
pub mod run;
mod secret_data;
mod secret_lookup;
mod secret_store;
mod source;
mod status;
mod updates;
mod view;
mod workloads;

#[cfg(test)]
mod tests;

pub use nodes::Connect;
pub use review::review;
pub use run::run;
pub use secret_store::certificate_store;
