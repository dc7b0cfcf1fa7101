//! `orc backup`, and the clone commands.

pub(crate) mod clone;
pub(crate) mod command;
mod restore;
mod selection;
mod verify;
