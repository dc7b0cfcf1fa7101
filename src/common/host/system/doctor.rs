//! Results of `orc doctor`, which checks whether a host can run containers.

use orc_base::Result;
use serde::{Deserialize, Serialize};

use crate::network::Protocol;

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    pub name: String,
    pub status: Status,
    /// The finding and, if the check did not pass, how to fix it. May be empty.
    pub detail: String,
}

/// How a [`Check`] affects containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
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
    /// The container's ID, or `None` for a port of a cluster service.
    pub container: Option<String>,
    pub port: u16,
    pub protocol: Protocol,
    /// Whether the port belongs to the ingress proxy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub proxy: bool,
}
