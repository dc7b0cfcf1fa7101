//! What happens on a machine, in order.

use std::collections::BTreeMap;

use orc_base::{Error, Result, Time};
use serde::de::value::{self, StrDeserializer};
use serde::{Deserialize, Serialize};

use crate::label::has_labels;

/// What kind of thing something happened to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Subject {
    /// A container.
    Container,
    /// An image.
    Image,
    /// A network.
    Network,
    /// A volume.
    Volume,
    Service,
    Node,
    Secret,
    Config,
    Daemon,
    Plugin,
    Builder,
}

/// What caused an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Origin {
    #[default]
    Host,
    /// The process of a health check.
    Probe,
    Cluster,
}

impl Origin {
    pub const ALL: [Self; 3] = [Self::Host, Self::Probe, Self::Cluster];

    /// Docker's scope.
    pub fn scope(self) -> &'static str {
        if self == Self::Cluster {
            "swarm"
        } else {
            "local"
        }
    }

    pub fn in_scope(scope: &str) -> Option<&'static [Self]> {
        match scope {
            "local" => Some(&[Self::Host, Self::Probe]),
            "swarm" => Some(&[Self::Cluster]),
            _ => None,
        }
    }
}

impl Subject {
    /// The inverse of [`Self::as_str`].
    pub fn parse(name: &str) -> Result<Self> {
        Self::deserialize(StrDeserializer::new(name))
            .map_err(|error: value::Error| Error::invalid(format!("invalid event type: {error}")))
    }

    /// Docker's word for it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Container => "container",
            Self::Image => "image",
            Self::Network => "network",
            Self::Volume => "volume",
            Self::Service => "service",
            Self::Node => "node",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Daemon => "daemon",
            Self::Plugin => "plugin",
            Self::Builder => "builder",
        }
    }
}

/// One thing that happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// When.
    pub time: Time,
    #[serde(skip)]
    pub origin: Origin,
    /// To what kind of thing.
    pub subject: Subject,
    /// Docker's word: `create`, `start`, `die`, `kill`, `stop`, `destroy`, `oom`, `rename`,
    /// `health_status: healthy`, `exec_start: sh`, `connect`, `pull`, …
    pub action: String,
    /// Its id; a volume's name.
    pub id: String,
    /// `name`, `image`, `exitCode`, and the labels of a container.
    pub attributes: BTreeMap<String, String>,
}

/// Which events are wanted; empty lists want all.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EventFilter {
    /// Begin with what is remembered from then on.
    pub since: Option<Time>,
    /// End then.
    pub until: Option<Time>,
    /// Only these kinds of things.
    pub subjects: Vec<Subject>,
    /// If empty, only [`Origin::Host`] matches, so that controllers and older clients get no other events.
    pub origins: Vec<Origin>,
    /// Only these actions; `health_status` also matches `health_status: healthy`.
    pub actions: Vec<String>,
    /// Only these ids or names.
    pub names: Vec<String>,
    /// Only things with all of these labels; no value matches any.
    pub labels: Vec<(String, Option<String>)>,
}

impl EventFilter {
    /// Whether someone who asked with this filter wants `event`.
    pub fn matches(&self, event: &Event) -> bool {
        let action = event.action.split(':').next().unwrap_or_default();
        let named = |wanted: &String| {
            event.id.starts_with(wanted.as_str())
                || event
                    .attributes
                    .get("name")
                    .is_some_and(|name| name == wanted)
        };
        self.since.is_none_or(|since| event.time >= since)
            && self.until.is_none_or(|until| event.time <= until)
            && (self.origins.contains(&event.origin)
                || (self.origins.is_empty() && event.origin == Origin::Host))
            && (self.subjects.is_empty() || self.subjects.contains(&event.subject))
            && (self.actions.is_empty()
                || self
                    .actions
                    .iter()
                    .any(|wanted| wanted == action || *wanted == event.action))
            && (self.names.is_empty() || self.names.iter().any(named))
            && has_labels(&event.attributes, &self.labels)
    }
}
