//! Shows a project's output in a terminal: `logs`, and `up` in the foreground.

pub mod follow;
pub mod foreground;
pub mod logs;
pub(crate) mod menu;
