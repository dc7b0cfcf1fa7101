//! Lifecycle hooks, as the OCI runtime specification defines them.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The hooks of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hooks {
    /// Where `config.json` is written for the hooks. Created if missing.
    pub bundle: PathBuf,
    /// Hooks of the same stage run in this order.
    pub list: Vec<Hook>,
}

/// A program that receives the container's state as JSON on stdin. The fields are named as in CDI.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hook {
    /// When and where it runs.
    #[serde(rename = "hookName")]
    pub stage: HookStage,
    /// The absolute path of the program.
    pub path: String,
    /// Its arguments, starting with its name.
    #[serde(default)]
    pub args: Vec<String>,
    /// The complete environment; nothing is inherited.
    #[serde(default)]
    pub env: Vec<String>,
    /// Seconds after which it is killed and fails.
    pub timeout: Option<u32>,
}

/// When and where a hook runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum HookStage {
    /// Directly before [`Self::CreateRuntime`]; deprecated.
    Prestart,
    /// On the host, once the container's namespaces and mounts exist.
    CreateRuntime,
    /// In the container's namespaces, before `pivot_root`, so the path is resolved on the host.
    CreateContainer,
    /// In the container, with its user and restrictions, just before its command.
    StartContainer,
    /// On the host, once the command runs.
    Poststart,
    /// On the host, after the container's processes are gone.
    Poststop,
}
