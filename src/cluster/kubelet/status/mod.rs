//! Computes a pod's status from the worker's state and the time, and the minimal patch that reports it. No
//! I/O.

pub(crate) mod conditions;
pub(crate) mod containers;
pub(crate) mod patch;
pub(crate) mod phase;
