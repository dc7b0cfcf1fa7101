//! Networks, volumes, secrets and configs of a project.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;

/// An entry of the top-level `networks` section.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct Network {
    /// The network's name on the host.
    pub name: String,
    /// Managed outside the project: never created or removed by it.
    pub external: bool,
    pub driver: Option<String>,
    pub driver_opts: BTreeMap<String, String>,
    /// Isolated from external networks.
    pub internal: bool,
    /// Standalone containers may attach.
    pub attachable: bool,
    pub enable_ipv6: bool,
    /// `Some(false)` requests a network without IPv4.
    pub enable_ipv4: Option<bool>,
    pub ipam: Option<Ipam>,
    pub labels: BTreeMap<String, String>,
    /// The config hash.
    #[serde(skip)]
    pub hash: String,
    /// The config hash that older tools compute for the same configuration.
    #[serde(skip)]
    pub legacy_hash: String,
}

/// `networks.*.ipam`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct Ipam {
    pub driver: Option<String>,
    pub config: Vec<IpamPool>,
}

/// One address pool of a network.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct IpamPool {
    /// In CIDR notation.
    pub subnet: Option<String>,
    /// The range to allocate from, in CIDR notation, within `subnet`.
    pub ip_range: Option<String>,
    /// The host's address on the network.
    pub gateway: Option<String>,
    /// Reserved addresses, by name.
    pub aux_addresses: BTreeMap<String, String>,
}

/// An entry of the top-level `volumes` section.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct Volume {
    /// The volume's name on the host.
    pub name: String,
    /// Managed outside the project: never created or removed by it.
    pub external: bool,
    pub driver: Option<String>,
    pub driver_opts: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    /// The options of its storage class, which apply on a cluster.
    #[serde(rename = "x-orc-storage", deserialize_with = "storage")]
    pub storage: Option<BTreeMap<String, String>>,
    /// The config hash.
    #[serde(skip)]
    pub hash: String,
    /// The config hash that older tools compute for the same configuration.
    #[serde(skip)]
    pub legacy_hash: String,
}

fn storage<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<BTreeMap<String, String>>, D::Error> {
    crate::model::protection::storage(&Deserialize::deserialize(deserializer)?)
        .map_err(serde::de::Error::custom)
}

/// The definition of a secret or config. It has exactly one source.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct FileSource {
    /// A file on the host.
    pub file: Option<PathBuf>,
    /// The content of `file`, for a daemon that cannot read that path.
    #[serde(skip)]
    pub file_content: Option<orc_host::container::Content>,
    /// If `file` is in SOPS format: its plaintext, or why that is not available. The file itself is never delivered.
    #[serde(skip)]
    pub decrypted: Option<Result<orc_host::container::Content, String>>,
    /// The name of a project variable that holds the content.
    pub environment: Option<String>,
    /// Inline content.
    pub content: Option<String>,
    /// Managed outside the project.
    pub external: bool,
    /// The name of the external object.
    pub name: Option<String>,
    /// Labels of the object in a cluster.
    pub labels: BTreeMap<String, String>,
    /// `golang` if a cluster renders it for each task.
    pub template_driver: Option<String>,
}

impl FileSource {
    /// `None` unless the file is encrypted.
    pub fn plaintext(&self) -> orc_base::Result<Option<Vec<u8>>> {
        let content = self.decrypted.clone().transpose();
        Ok(content
            .map_err(orc_base::Error::invalid)?
            .map(|content| content.0))
    }
}
