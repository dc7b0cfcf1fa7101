//! The protobuf messages of BuildKit's API, with only the fields that orc uses.
//!
//! Messages and fields have BuildKit's names and numbers. `()` stands for a message without such fields.

pub(crate) mod control;
pub(crate) mod gateway;
pub(crate) mod session;
