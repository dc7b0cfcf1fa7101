//! Secrets and configs, and the files as which tasks mount them.

use std::collections::BTreeMap;

use orc_base::{Error, Result, Time};
use serde::{Deserialize, Serialize};

use crate::container::Content;
use crate::swarm::TEMPLATE_DRIVER;

/// Distinguishes secrets from configs, which differ only in who can read them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SourceKind {
    /// Readable only by the tasks that mount it.
    Secret,
    /// Readable through the API.
    Config,
}

/// The spec of a secret or config.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SourceSpec {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub data: Content,
    /// Whether the data is a Go template, which is rendered for each task.
    pub is_template: bool,
}

/// Whether a template driver makes a secret or config a template. `Invalid` for an unknown driver.
pub fn is_template_driver(driver: Option<&str>) -> Result<bool> {
    match driver.unwrap_or_default() {
        "" => Ok(false),
        TEMPLATE_DRIVER => Ok(true),
        other => Err(Error::invalid(format!(
            "unknown template driver {other:?}: use {TEMPLATE_DRIVER}"
        ))),
    }
}

/// An existing secret or config.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    pub id: String,
    /// Changes on every update.
    pub version: u64,
    pub created: Time,
    pub updated: Time,
    /// For a secret, the data is omitted.
    pub spec: SourceSpec,
}

/// A secret or config mounted as a file in a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceFile {
    /// The name of the secret or config.
    pub source: String,
    /// An absolute path in the container.
    pub target: String,
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
}
