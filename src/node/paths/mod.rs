//! Checks the paths between nodes. The leader asks each node to probe a few others, and sets Node conditions.

pub(crate) mod findings;
pub(crate) mod probe;
pub(crate) mod survey;
