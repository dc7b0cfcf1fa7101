//! Converts a container's spec into the runtime's spec: defaults, validation, mounts, devices and limits.

pub(crate) mod api_socket;
pub(crate) mod cdi;
pub(crate) mod devices;
pub(crate) mod effective;
pub(crate) mod etc_files;
pub(crate) mod limits;
pub(crate) mod mounts;
pub(crate) mod option_strings;
pub(crate) mod secret_files;
pub(crate) mod termination_log;
pub(crate) mod translate;
pub(crate) mod validate;
