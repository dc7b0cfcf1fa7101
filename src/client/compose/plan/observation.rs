//! What a host or a cluster has of a project, in the terms that both share.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use orc_base::{Error, Time};

use crate::plan::Up;
use crate::plan::claims::Claims;
use crate::plan::writers::Writes;
use crate::state::usage::Usage;

pub(crate) const NETWORK_CHANGED: &str = "network changed";
pub(crate) const VOLUME_CHANGED: &str = "volume changed";

pub(crate) struct Observation<'a> {
    /// Whether all replicas share the names, ports and limits of one host.
    pub(crate) is_one_host: bool,
    /// The services to deploy.
    pub(crate) desired: BTreeMap<&'a str, Desired<'a>>,
    /// The service of `run`, and what its container needs.
    pub(crate) one_off: Option<(&'a str, Claims)>,
    pub(crate) workloads: Vec<Workload<'a>>,
    /// The networks and volumes of `desired` that exist with other settings.
    pub(crate) changed: BTreeSet<Resource>,
    /// Who writes to the data of `desired`.
    pub(crate) usages: &'a [Usage],
}

pub(crate) struct Desired<'a> {
    pub(crate) claims: Claims,
    pub(crate) writes: Writes,
    /// The services that are deployed before it, and whether it restarts with each.
    pub(crate) after: BTreeMap<&'a str, bool>,
}

/// A container of a host, or a service of a cluster.
pub(crate) struct Workload<'a> {
    pub(crate) name: &'a str,
    /// Its key in the Compose file.
    pub(crate) service: &'a str,
    /// The services that run or will run in its tasks.
    pub(crate) sidecars: Vec<&'a str>,
    pub(crate) role: Role,
    pub(crate) activity: Activity,
    pub(crate) created: Time,
    pub(crate) claims: Claims,
    pub(crate) resources: BTreeSet<Resource>,
    /// How it differs from its service, if that is deployed.
    pub(crate) difference: Option<&'static str>,
}

impl Workload<'_> {
    pub(crate) fn is_service(&self) -> bool {
        matches!(self.role, Role::Service | Role::OtherFiles)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Service,
    /// A service of another set of files with the same project name.
    OtherFiles,
    OneOff,
    /// The container of a `pre_start` hook.
    Hook,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Activity {
    /// It runs, or will run again by itself.
    Up,
    Finished,
    /// Since when, if it has ever run.
    Stopped(Option<Time>),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Resource {
    Network(String),
    Volume(String),
}

impl Resource {
    /// Whether it is recreated if it has changed. A volume loses its data, so the user must agree.
    pub(crate) fn is_recreated(&self, options: &Up) -> bool {
        match self {
            Self::Network(_) => true,
            Self::Volume(name) => options.renew_volumes.contains(name),
        }
    }

    pub(crate) fn cause(&self) -> &'static str {
        match self {
            Self::Network(_) => NETWORK_CHANGED,
            Self::Volume(_) => VOLUME_CHANGED,
        }
    }

    pub(crate) fn in_use(&self, user: &str) -> Error {
        Error::conflict(format!(
            "{self} changed but cannot be recreated: it is in use by {user}, which this command does not deploy; deploy or remove that too"
        ))
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Network(name) => write!(f, "network {name}"),
            Self::Volume(name) => write!(f, "volume {name}"),
        }
    }
}
