//! Log search across containers, and the archive of log tails that managers keep for each task.

mod archive;
mod filter;
mod merge;
mod resume;
mod search;
mod tails;

pub use archive::Archive;
pub use filter::Filter;
pub use merge::merge;
pub use resume::follow_with_reconnect;
pub use search::search;
pub use tails::watch_tails;
