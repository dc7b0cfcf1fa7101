//! Devices of the Container Device Interface (CDI), which is also how containers get GPUs.
//!
//! Specs are read at each start, so a container follows a regenerated spec after a driver update.

mod edits;
mod registry;
mod requests;

pub(crate) use crate::config::cdi::edits::apply;
pub(crate) use crate::config::cdi::requests::{groups, resolve};
