//! What a job cannot do itself. The client does it, and submits the request again with the results in its [`Inputs`].

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result};
use orc_host::image::Credentials;
use serde::{Deserialize, Serialize};

use crate::model::paths::{Answers, Question, Tree};
use crate::model::provider::ProviderOutputs;
use crate::plan::client_steps::ClientStep;
use crate::provider::invocation::ProgramStatus;
use crate::record::Revision;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Need {
    Paths(BTreeSet<Question>),
    /// The user's credentials for the registry of an image.
    Login(String),
    /// The state of the programs of a revision's providers.
    Programs(Box<Revision>),
    /// Pulls, builds, providers and models. `revision` is the one that defines them, if not the request's project. With
    /// `is_anonymous`, an editor chose the images, so they are pulled with that editor's rights and without logins.
    Steps {
        verb: String,
        steps: Vec<ClientStep>,
        revision: Option<u64>,
        is_for_cluster: bool,
        is_anonymous: bool,
    },
    /// An image of read-only files. With `is_live`, containers may be writing to them.
    Image {
        name: String,
        tree: Tree,
        is_live: bool,
    },
    /// A new volume with the client's files.
    Seed {
        volume: String,
        node: String,
        tree: Tree,
        /// The fingerprint of a directory that later versions may replace.
        #[serde(default)]
        version: String,
    },
    Consent(Consent),
    /// A cluster of one node.
    Cluster,
    /// A look at whether Docker has the data of the services that are new.
    DockerCheck,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consent {
    /// `effect` continues "this command". Declining is an error.
    Protected {
        project: String,
        environment: String,
        effect: String,
    },
    RecreateVolume(String),
    RemoveContainers(Vec<String>),
}

impl Need {
    /// Its entries in [`Inputs::results`].
    pub fn keys(&self) -> Vec<String> {
        vec![match self {
            Self::Steps { steps, .. } => return steps.iter().map(ClientStep::key).collect(),
            Self::Paths(questions) => format!("paths {questions:?}"),
            Self::Login(image) => format!("login {image}"),
            Self::Programs(revision) => format!("revision {}", revision.number),
            Self::Image { name, .. } => format!("files {name}"),
            Self::Seed { volume, .. } => format!("seed {volume}"),
            Self::Consent(consent) => format!("{consent:?}"),
            Self::Cluster => "cluster".into(),
            Self::DockerCheck => "docker".into(),
        }]
    }
}

/// It holds secrets, so it has no `Debug`.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Inputs {
    /// Of each need that the client has handled. The job fails with an error at the point where it had that need.
    pub results: BTreeMap<String, Result<(), Error>>,
    pub paths: Answers,
    /// By image.
    pub logins: BTreeMap<String, Credentials>,
    /// For revisions.
    pub programs: BTreeMap<String, ProgramStatus>,
    pub provider_outputs: ProviderOutputs,
    pub declined: Vec<Consent>,
}
