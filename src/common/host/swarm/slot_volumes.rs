//! The anonymous volumes of a Compose service on a cluster.
//!
//! Each is a named volume per slot, so the scheduler, moves and backups treat it like any other. The
//! mount's name is a template, which also lists the existing volumes that the service has adopted.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::container::{Container, Mount, MountKind};

/// Label on such a volume and on its mount. The value is [`FROM_FILE`] or [`FROM_IMAGE`].
pub const ANONYMOUS: &str = "orc.dev/anonymous";
/// Declared in the Compose file as a volume without a source.
pub const FROM_FILE: &str = "file";
/// Declared by a `VOLUME` in the image.
pub const FROM_IMAGE: &str = "image";

/// Label on the standby copy of such a volume: a [`SlotMount`] as JSON.
pub const SLOT_MOUNT: &str = "orc.dev/slot-mount";

const SLOT: &str = ".Task.Slot";
const NODE: &str = ".Node.ID";

/// Where an anonymous volume belongs, for a node that has lost the service's spec with its manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotMount {
    pub service: String,
    pub slot: u64,
    pub target: String,
}

impl SlotMount {
    /// `None` unless `volume` is one of the mount's, and belongs to a slot.
    pub fn find(mount: &Mount, volume: &str) -> Option<Self> {
        let volumes = SlotVolumes::from_mount(mount)?;
        Some(Self {
            service: volumes.prefix.rsplit_once('-')?.0.to_owned(),
            slot: volumes.key_for(volume)?.parse().ok()?,
            target: normalize(mount.target()),
        })
    }
}

/// The volumes at one mount point of a service. A key is a slot, or a node ID for a global service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlotVolumes {
    /// A new volume is named `PREFIX-KEY`.
    pub prefix: String,
    /// Whether the service is global.
    pub per_node: bool,
    /// The names of adopted volumes, by key.
    pub adopted: BTreeMap<String, String>,
}

impl SlotVolumes {
    /// Parses the mount's name template. Returns `None` for any other kind of mount.
    pub fn from_mount(mount: &Mount) -> Option<Self> {
        let (Mount::Volume { name, .. }, Some(_)) = (mount, origin(mount)) else {
            return None;
        };
        let per_node = name.contains(NODE);
        let mut adopted = BTreeMap::new();
        let mut rest = name.as_str();
        while let Some((condition, after)) = rest.split_once("\"}}") {
            let (volume, after) = after.split_once("{{else")?;
            adopted.insert(condition.rsplit_once('"')?.1.to_owned(), volume.to_owned());
            rest = after.trim_start_matches('}');
        }
        Some(Self {
            prefix: rest.split_once("-{{")?.0.to_owned(),
            per_node,
            adopted,
        })
    }

    /// Returns the key of the volume with this name.
    pub fn key_for<'a>(&'a self, volume: &'a str) -> Option<&'a str> {
        match self.adopted.iter().find(|(_, name)| *name == volume) {
            Some((key, _)) => Some(key),
            None => volume.strip_prefix(&self.prefix)?.strip_prefix('-'),
        }
    }
}

/// Formats the name template.
impl fmt::Display for SlotVolumes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let variable = if self.per_node { NODE } else { SLOT };
        let new = format!("{}-{{{{{variable}}}}}", self.prefix);
        if self.adopted.is_empty() {
            return f.write_str(&new);
        }
        for (index, (key, volume)) in self.adopted.iter().enumerate() {
            let keyword = if index == 0 { "if" } else { "else if" };
            write!(f, "{{{{{keyword} eq {variable} \"{key}\"}}}}{volume}")?;
        }
        write!(f, "{{{{else}}}}{new}{{{{end}}}}")
    }
}

/// Returns where an anonymous volume was declared ([`FROM_FILE`] or [`FROM_IMAGE`]), or `None` for any other
/// mount.
pub fn origin(mount: &Mount) -> Option<&str> {
    match mount {
        Mount::Volume { name, .. } if name.is_empty() => Some(FROM_FILE),
        Mount::Volume { labels, .. } => labels.get(ANONYMOUS).map(String::as_str),
        _ => None,
    }
}

/// Normalizes a mount point as the engine reports it. An image may declare `VOLUME data/`.
pub fn normalize(target: &str) -> String {
    let mut parts = Vec::new();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

/// The index of the mount at a normalized mount point.
pub fn position(mounts: &[Mount], target: &str) -> Option<usize> {
    mounts
        .iter()
        .position(|mount| normalize(mount.target()) == target)
}

/// Makes `volume` the anonymous volume at `target`, unless something else is mounted there.
pub fn attach(mounts: &mut Vec<Mount>, target: &str, volume: &str) {
    match position(mounts, target).map(|index| &mut mounts[index]) {
        Some(Mount::Volume { name, labels, .. }) if name.is_empty() => {
            volume.clone_into(name);
            labels.insert(ANONYMOUS.into(), FROM_FILE.into());
        }
        Some(_) => {}
        None => mounts.push(Mount::Volume {
            name: volume.to_owned(),
            target: target.to_owned(),
            read_only: false,
            no_copy: false,
            subpath: None,
            labels: [(ANONYMOUS.into(), FROM_IMAGE.into())].into(),
            driver: String::new(),
            options: BTreeMap::new(),
        }),
    }
}

/// The anonymous volumes of a task's container, by mount point.
pub fn container_volumes(container: &Container) -> BTreeMap<String, String> {
    let mounts = &container.spec.mounts;
    let anonymous = container.mounts.iter().filter(|point| {
        point.kind == MountKind::Volume
            && position(mounts, &point.target).is_none_or(|index| origin(&mounts[index]).is_some())
    });
    anonymous
        .filter_map(|point| Some((point.target.clone(), point.name.clone()?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_traced_to_its_slot() {
        let stored = include_str!("../../../../tests/fixtures/optional-members/slot-mount.json");
        let mut mounts = Vec::new();
        attach(&mut mounts, "/data/", "shop_my-db-0a1b-{{.Task.Slot}}");
        assert_eq!(
            SlotMount::find(&mounts[0], "shop_my-db-0a1b-2"),
            Some(serde_json::from_str::<SlotMount>(stored).unwrap())
        );
        assert_eq!(SlotMount::find(&mounts[0], "shop_data"), None);
    }

    #[test]
    fn stored_templates_round_trip() {
        let mounts = include_str!("../../../../tests/fixtures/optional-members/slot-volumes.txt");
        for line in mounts.lines() {
            let [key, volume, template] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else {
                panic!("{line}");
            };
            let mut mounts = Vec::new();
            attach(&mut mounts, "/data", template);
            let volumes = SlotVolumes::from_mount(&mounts[0]).unwrap();
            assert_eq!(volumes.to_string(), template);
            assert_eq!(volumes.key_for(volume), Some(key));
            assert_eq!(volumes.key_for("shop_db"), None);
        }
    }
}
