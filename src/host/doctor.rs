//! What a machine reports about its ability to run containers.

use orc_base::Result;
use serde::{Deserialize, Serialize};

use crate::network::Protocol;

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// What was checked.
    pub name: String,
    /// The verdict.
    pub status: Status,
    /// What was found and, unless it is fine, how to fix it. May be empty.
    pub detail: String,
}

/// How a [`Check`] affects containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// Nothing to do.
    Ok,
    /// Containers work, but some feature may not.
    Warning,
    /// Containers fail.
    Failed,
}

impl Check {
    /// A check that has the status `on_error` if `result` is an error.
    pub fn new(name: impl Into<String>, on_error: Status, result: Result<String>) -> Self {
        let (status, detail) = match result {
            Ok(detail) => (Status::Ok, detail),
            Err(error) => (on_error, error.to_string()),
        };
        Self {
            name: name.into(),
            status,
            detail,
        }
    }
}

/// A published port that ufw closes to other hosts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockedPort {
    /// The id of its container; none for a port of a cluster service.
    pub container: Option<String>,
    /// The port on the host.
    pub port: u16,
    /// TCP or UDP.
    pub protocol: Protocol,
    /// Whether it is a port of the proxy for routes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub proxy: bool,
}
