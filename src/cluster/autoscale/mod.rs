//! The horizontal pod autoscaler. It runs beside the other controllers, as it measures rather than watches.

mod measure;
mod policy;
mod requests;
mod run;

pub use requests::RequestRates;
pub(crate) use requests::{METRIC as REQUESTS_METRIC, RequestRate};
pub use run::autoscale;
