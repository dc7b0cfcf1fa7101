//! A project expressed as cluster objects.

use orc_host::network::NetworkSpec;
use orc_host::swarm::{ServiceSpec, SourceKind, SourceSpec};

/// Which behaviour a stack follows where single-host Compose and Swarm differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Semantics {
    /// `stack deploy`, and `orc up --cluster` before release 0.3.0.
    #[default]
    Swarm,
    /// `orc up`.
    Compose,
}

/// The cluster objects of one project.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Stack {
    pub name: String,
    pub semantics: Semantics,
    /// The networks to create.
    pub networks: Vec<NetworkSpec>,
    /// The networks that exist with other settings, by ID.
    pub changed_networks: std::collections::BTreeMap<String, NetworkSpec>,
    /// The copies of project files that its services mount.
    pub sent: crate::record::SentFiles,
    /// The secrets and configs to create.
    pub sources: Vec<StackSource>,
    pub services: Vec<ServiceSpec>,
    /// Who writes to the data of `services`, if the command has asked.
    pub usages: Vec<crate::state::usage::Usage>,
    /// Deviations from the Compose file, each prefixed with its key path.
    pub warnings: Vec<String>,
    /// Warnings that apply only if the cluster has several nodes.
    pub multi_node_warnings: Vec<String>,
}

/// A secret or config of a stack.
#[derive(Debug, Clone, PartialEq)]
pub struct StackSource {
    pub kind: SourceKind,
    pub spec: SourceSpec,
    /// The file sets its name, so changed content cannot get a versioned name.
    pub has_fixed_name: bool,
}

impl Stack {
    /// Adds a warning about a key of a service, ignoring duplicates.
    pub(super) fn warn(&mut self, service: &str, key: &str, text: &str) {
        let message = format!("services.{service}.{key}: {text}");
        if !self.warnings.contains(&message) {
            self.warnings.push(message);
        }
    }

    /// Like [`Stack::warn`], for a warning that applies only with several nodes.
    pub(super) fn warn_multi_node(&mut self, service: &str, key: &str, text: &str) {
        let message = format!("services.{service}.{key}: {text}");
        if !self.multi_node_warnings.contains(&message) {
            self.multi_node_warnings.push(message);
        }
    }
}
