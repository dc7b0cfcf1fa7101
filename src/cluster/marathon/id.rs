//! The hierarchical IDs of apps and groups.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::input::{Invalid, ensure};
use crate::limits::text_weight;

/// Leaves room for the suffix of the Service with the published ports.
const MAX_NAME_LENGTH: usize = 53;
const MAX_DEPTH: usize = 32;

/// An absolute path, such as `/shop/web`. The default is the root group.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PathId(Vec<String>);

impl PathId {
    /// Resolves a path relative to this group.
    pub fn join(&self, path: &str) -> Result<Self, Invalid> {
        let mut segments = if path.starts_with('/') {
            Vec::new()
        } else {
            self.0.clone()
        };
        for segment in path.split('/') {
            match segment {
                "" | "." => {}
                ".." => drop(segments.pop()),
                _ if orc_kube::names::subdomain(segment).is_empty() => {
                    segments.push(segment.into());
                }
                _ => {
                    return Err(Invalid::new(
                        "id",
                        format!(
                            "{path:?} is not a valid path: use lowercase letters, digits, hyphens and dots"
                        ),
                    ));
                }
            }
        }
        ensure(
            segments.len() <= MAX_DEPTH,
            "id",
            &format!("groups may be nested {MAX_DEPTH} deep"),
        )?;
        Ok(Self(segments))
    }

    pub fn parent(&self) -> Self {
        Self(self.0[..self.0.len().saturating_sub(1)].to_vec())
    }

    /// The groups that this is in, from its parent to the root.
    pub fn groups(&self) -> impl Iterator<Item = Self> {
        (0..self.0.len())
            .rev()
            .map(move |depth| Self(self.0[..depth].to_vec()))
    }

    pub(crate) fn last_segment(&self) -> Option<&str> {
        self.0.last().map(String::as_str)
    }

    /// Whether `other` is this ID or below it.
    pub fn contains(&self, other: &Self) -> bool {
        other.0.starts_with(&self.0)
    }

    /// The direct member of this group that is, or contains, `other`.
    pub fn child_towards(&self, other: &Self) -> Option<Self> {
        Some(Self(
            other
                .0
                .get(..=self.0.len())
                .filter(|_| self.contains(other))?
                .to_vec(),
        ))
    }

    /// What a copy costs of a [`Budget`](crate::limits::Budget).
    pub fn weight(&self) -> usize {
        self.0.iter().map(|segment| text_weight(segment)).sum()
    }

    /// The prefix of task IDs.
    pub fn safe_path(&self) -> String {
        self.0.join("_")
    }

    pub fn hash(&self) -> String {
        format!("{:016x}", orc_swarm::id::hash(&self.to_string()))
    }

    /// The name of the Deployment, and the app's DNS name.
    pub fn object_name(&self) -> String {
        let name = orc_swarm::names::label(&self.0.join("-"));
        if name.len() <= MAX_NAME_LENGTH {
            return name;
        }
        let hash = self.hash();
        format!("{}-{hash}", &name[..MAX_NAME_LENGTH - hash.len() - 1])
    }
}

impl fmt::Display for PathId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "/{}", self.0.join("/"))
    }
}

impl TryFrom<String> for PathId {
    type Error = Invalid;

    fn try_from(text: String) -> Result<Self, Invalid> {
        Self::default().join(&text)
    }
}

impl From<PathId> for String {
    fn from(id: PathId) -> Self {
        id.to_string()
    }
}
