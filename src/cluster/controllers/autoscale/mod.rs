//! The horizontal pod autoscaler. It runs outside the controller driver, because it polls metrics instead of
//! watching objects.

mod custom;
mod measure;
mod policy;
mod report;
mod requests;
mod run;
mod scrape;

pub(crate) use requests::METRIC as REQUESTS_METRIC;
pub use requests::RequestRate;
pub use requests::RequestRates;
pub(crate) use run::label_settings;
pub use run::{MetricSources, autoscale};
