//! The horizontal pod autoscaler. It runs beside the other controllers, as it measures rather than watches.

mod measure;
mod policy;
mod run;

pub use run::autoscale;
