//! Docker Compose's progress events. Programs such as Ansible decide from them what has changed, so their IDs
//! and texts are Compose's, although orc's steps differ.

use std::fmt;

use orc_base::units::format_bytes_finely;
use orc_host::image::Progress;
use orc_host::ingress::replacement::final_name;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

pub(crate) const IN_USE: &str = "Resource is still in use";
/// The statuses of a layer whose transfer has ended.
const LAYER_DONE: [&str; 5] = [
    "Download complete",
    "Pull complete",
    "Already exists",
    "Pushed",
    "Layer already exists",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Status {
    #[default]
    Working,
    Done,
    Warning,
    Error,
}

/// One line of Compose's progress output.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ResourceEvent {
    /// Such as `Container demo-web-1`.
    pub id: String,
    pub status: Status,
    /// Such as `Starting`.
    pub text: String,
    pub details: String,
    /// The image of a layer.
    parent: String,
    /// The bytes of a layer: transferred, and in total.
    bytes: (u64, u64),
}

impl ResourceEvent {
    pub fn new(id: impl Into<String>, status: Status, text: impl Into<String>) -> Self {
        Self {
            id: id.into(),
            status,
            text: text.into(),
            ..Self::default()
        }
    }

    #[must_use]
    pub fn with_details(mut self, details: impl Into<String>) -> Self {
        self.details = details.into();
        self
    }

    /// `None` for a message about the whole image, which Compose does not show.
    pub(crate) fn of_layer(image: &str, progress: &Progress) -> Option<Self> {
        let bytes = progress.bytes.unwrap_or_default();
        let is_done = LAYER_DONE.contains(&progress.status.as_str());
        Some(Self {
            id: progress.layer.clone()?,
            status: if is_done {
                Status::Done
            } else {
                Status::Working
            },
            text: progress.status.clone(),
            details: format_bytes_finely(bytes.0),
            parent: image.to_owned(),
            bytes,
        })
    }

    /// Empty members are left out.
    pub fn to_json(&self) -> Map<String, Value> {
        let (current, total) = self.bytes;
        let percent = match self.status {
            Status::Done if !self.parent.is_empty() => 100,
            _ => current.saturating_mul(100).checked_div(total).unwrap_or(0),
        };
        let members = [
            ("id", json!(self.id)),
            ("parent_id", json!(self.parent)),
            ("status", json!(format!("{:?}", self.status))),
            ("text", json!(self.text)),
            ("details", json!(self.details)),
            ("current", json!(current)),
            ("total", json!(total)),
            ("percent", json!(percent.min(100))),
        ];
        members
            .into_iter()
            .filter(|(_, value)| *value != "" && *value != 0)
            .map(|(key, value)| (key.to_owned(), value))
            .collect()
    }
}

impl fmt::Display for ResourceEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.id, self.text, self.details)
    }
}

pub(crate) fn container_id(name: &str) -> String {
    format!("Container {}", final_name(name))
}
