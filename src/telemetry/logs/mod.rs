//! Log search over many containers, and the last lines that managers keep of each task.

mod archive;
mod filter;
mod merge;
mod resume;
mod search;
mod tails;

pub use archive::Archive;
pub use filter::Filter;
pub use merge::merge;
pub use resume::resuming;
pub use search::search;
pub use tails::tails;
