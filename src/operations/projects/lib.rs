//! The daemon's jobs. Every change to a Compose project is one: it decides, applies, judges and records.
//!
//! A job cannot read a checkout, run a program or print. It has the inputs of its [request](orc_compose::job), acts
//! through the daemon as its user may, and sends events. What it lacks becomes a need: from then on it changes and says
//! nothing, and the client submits again.
//!
//! Start reading at `change`, which has an arm for each request, and at `context`, which observes, plans and executes.
//!
//! ```ignore
//! let service = Arc::new(Service::new(ProjectRecords::new(&daemon), platform));
//! let events = service.for_caller(caller).submit("shop", request).await?;
//! ```

mod change;
mod context;
mod data;
mod files;
mod from_docker;
mod handover;
mod job;
mod lock;
mod one_off;
mod protection;
mod push;
mod queue;
mod record;
mod release;
mod restore;
pub mod resume;
mod routes;
mod scoped;
mod service;
mod stack;
mod target;
mod trial;
mod turn;
mod world;

pub use service::Service;
pub use world::{Platform, Work};
