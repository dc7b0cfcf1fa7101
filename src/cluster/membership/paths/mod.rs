//! Checks network connectivity between nodes. The leader asks each node to probe a few others, and sets Node
//! conditions from the results.

pub(crate) mod findings;
pub(crate) mod probe;
pub(crate) mod survey;
