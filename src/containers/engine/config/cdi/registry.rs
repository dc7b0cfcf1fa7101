//! Reads CDI spec files, and looks up the edits of devices by qualified name.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result, fs};
use orc_runtime::spec::Hook;
use serde::Deserialize;

const MAX_SPEC_BYTES: u64 = 4 << 20;
/// How many available devices an error lists.
const MAX_LISTED_DEVICES: usize = 16;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    kind: String,
    devices: Vec<SpecDevice>,
    /// Applied once if any of the devices is used.
    #[serde(default)]
    container_edits: Edits,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SpecDevice {
    name: String,
    container_edits: Edits,
}

/// The changes that a device makes to a container (CDI's `containerEdits`).
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Edits {
    pub env: Vec<String>,
    pub device_nodes: Vec<DeviceNode>,
    pub mounts: Vec<SpecMount>,
    pub hooks: Vec<Hook>,
    pub additional_gids: Vec<u32>,
    pub intel_rdt: Option<serde_json::Value>,
    pub net_devices: Vec<serde_json::Value>,
}

impl Edits {
    /// The additional groups. CDI ignores the root group.
    pub(super) fn groups(&self) -> impl Iterator<Item = String> {
        let ids = self.additional_gids.iter();
        ids.filter(|id| **id != 0).map(u32::to_string)
    }
}

/// Empty strings and a major number of 0 mean the value of the host's node.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct DeviceNode {
    pub path: String,
    pub host_path: String,
    pub r#type: String,
    pub major: u32,
    pub minor: u32,
    pub file_mode: Option<u32>,
    pub permissions: String,
    pub uid: u32,
    pub gid: u32,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct SpecMount {
    pub host_path: PathBuf,
    pub container_path: String,
    pub r#type: String,
    pub options: Vec<String>,
}

/// The devices of all readable specs.
#[derive(Default)]
pub(super) struct Registry {
    specs: Vec<Spec>,
    /// The index of the spec and of the device in it. `None` if two specs of a directory conflict.
    devices: BTreeMap<String, Option<(usize, usize)>>,
    /// Shown only when a device is missing, so that one bad file does not block other vendors.
    load_errors: Vec<String>,
    directories: String,
}

impl Registry {
    /// A device of a later directory replaces one of the same name.
    pub(super) fn load(directories: &[PathBuf]) -> Self {
        let names: Vec<_> = directories
            .iter()
            .map(|directory| directory.to_string_lossy())
            .collect();
        let mut registry = Self {
            directories: names.join(", "),
            ..Self::default()
        };
        for directory in directories {
            if let Err(error) = registry.add_directory(directory) {
                registry.load_errors.push(error.to_string());
            }
        }
        registry
    }

    fn add_directory(&mut self, directory: &Path) -> Result<()> {
        let (mut devices, mut errors) = (BTreeMap::new(), Vec::new());
        for path in fs::list(directory)? {
            let spec = read(&path).context(|| format!("invalid spec {}", path.display()));
            let Ok(Some(spec)) = spec.map_err(|error| errors.push(error)) else {
                continue;
            };
            for (index, device) in spec.devices.iter().enumerate() {
                let name = format!("{}={}", spec.kind, device.name);
                let position = Some((self.specs.len(), index));
                if devices.insert(name.clone(), position).is_some() {
                    let text = format!("{} defines {name} a second time", path.display());
                    errors.push(Error::invalid(text));
                    devices.insert(name, None);
                }
            }
            self.specs.push(spec);
        }
        self.devices.extend(devices);
        Error::all(errors)
    }

    pub(super) fn has_device(&self, name: &str) -> bool {
        self.devices.contains_key(name)
    }

    pub(super) fn has_kind(&self, kind: &str) -> bool {
        self.specs.iter().any(|spec| spec.kind == kind)
    }

    /// Returns the edits of the named devices without duplicates. A spec's common edits precede those of its
    /// devices.
    pub(super) fn edits(&self, names: &[String]) -> Result<Vec<Edits>> {
        let (mut edits, mut seen) = (Vec::new(), BTreeSet::new());
        for name in names {
            let position = self.devices.get(name).copied().flatten();
            let not_found = || self.not_found(&format!("CDI device {}", name.escape_default()));
            let (index, device) = position.ok_or_else(not_found)?;
            let spec = &self.specs[index];
            if seen.insert((index, None)) {
                edits.push(spec.container_edits.clone());
            }
            if seen.insert((index, Some(device))) {
                edits.push(spec.devices[device].container_edits.clone());
            }
        }
        Ok(edits)
    }

    /// Builds the error for a device that no spec defines.
    pub(super) fn not_found(&self, description: &str) -> Error {
        let known = self
            .devices
            .iter()
            .filter(|(_, position)| position.is_some());
        let known: Vec<_> = known
            .map(|(name, _)| &name[..])
            .take(MAX_LISTED_DEVICES)
            .collect();
        let mut parts = vec![format!(
            "no {description} found in the CDI specs of {}",
            self.directories
        )];
        if !known.is_empty() {
            parts.push(format!("available: {}", known.join(", ")));
        }
        parts.extend(self.load_errors.iter().cloned());
        parts.push("generate a spec with the vendor's tool, such as `nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml`".into());
        Error::invalid(parts.join("; "))
    }
}

/// `None` for a file that is not named like a spec.
fn read(path: &Path) -> Result<Option<Spec>> {
    let bytes = || fs::read_limited(path, MAX_SPEC_BYTES);
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("json") => Ok(Some(serde_json::from_slice(&bytes()?)?)),
        Some("yaml") => {
            let options = serde_saphyr::options! { legacy_octal_numbers: true };
            serde_saphyr::from_str_with_options(&String::from_utf8_lossy(&bytes()?), options)
                .map(Some)
                .map_err(|error| Error::invalid(error.to_string().lines().next().unwrap_or("")))
        }
        _ => Ok(None),
    }
}
