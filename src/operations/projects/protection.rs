//! A project's backups and standby copies, and the confirmations of a protected environment.

pub(crate) mod environment;
pub(crate) mod settings;
pub(crate) mod standby;
