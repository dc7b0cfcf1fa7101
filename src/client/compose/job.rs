//! What a client and the daemon exchange to change a project.
//!
//! The client gathers inputs. The daemon decides, applies, judges and records, and cannot read a checkout:
//!
//! ```text
//! submit ─▶ events ─▶ Reply::Needs ─▶ the client builds, pulls, sends or asks ─▶ submit ─▶ events ─▶ Reply::Done
//! ```
//!
//! A job that has ended keeps the project's lock while its stream is open, and passes it to the request that names it in
//! [`request::Request::after`]. So one command is one turn, however often it submits.

pub mod definition;
pub mod need;
pub mod notice;
pub mod reply;
pub mod request;

/// The error for a user who is limited to a namespace.
pub fn needs_socket(operation: &str) -> orc_base::Error {
    orc_base::Error::denied(format!(
        "{operation} is not available with a kubeconfig: it needs the daemon's socket"
    ))
}
