//! What is mounted into a task: directories of the node, memory, secrets and configs.
//!
//! Volumes by name stay in the extras: they are those of the node where the task runs, and `docker volume ls`
//! shows them there. `cluster/volume` keeps the task on that node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use orc_base::Result;
use orc_host::container::{Mount, Submounts};
use orc_host::swarm::{SourceFile, SourceKind, TaskSpec};
use serde_json::{Value, json};

use crate::extras::asks;
use crate::lower::container::Remainder;
use crate::references::References;

/// What the key of a secret is called as a file, before it is mounted under its real name.
const FILE: &str = "content";

/// The volumes of a pod, the mounts of one of its containers, and who owns what of them.
#[derive(Debug, Default)]
pub(super) struct Mounts {
    pub(super) volumes: Vec<Value>,
    pub(super) mounts: Vec<Value>,
    pub(super) owners: BTreeMap<String, (u32, u32)>,
    pub(super) templates: BTreeSet<String>,
}

impl Mounts {
    /// All that can be said of them; the rest stays in `left`. `volumes` are those of other containers.
    /// `NotFound` for a secret that is not there.
    pub(crate) fn of(
        task: &TaskSpec,
        left: &mut Remainder,
        known: &References,
        volumes: Vec<Value>,
        is_compose: bool,
    ) -> Result<Self> {
        let mut all = Self {
            volumes,
            ..Self::default()
        };
        left.mounts.retain(|mount| match said(mount) {
            Some(_) if is_compose && differs_in_pod(mount) => true,
            Some((volume, mount)) => {
                all.add("mount", volume, mount);
                false
            }
            None => true,
        });
        if let Some(bytes) = left.shm_bytes.take() {
            let volume = memory(Some(bytes));
            all.add("shm", volume, json!({ "mountPath": "/dev/shm" }));
        }
        for (kind, files) in [
            (SourceKind::Secret, &task.secrets),
            (SourceKind::Config, &task.configs),
        ] {
            for file in files {
                all.file(kind, file, known)?;
            }
        }
        Ok(all)
    }

    fn add(&mut self, stem: &str, mut volume: Value, mut mount: Value) {
        let name = format!("{stem}-{}", self.volumes.len() + 1);
        volume["name"] = name.as_str().into();
        mount["name"] = name.into();
        self.volumes.push(volume);
        self.mounts.push(mount);
    }

    fn file(&mut self, kind: SourceKind, file: &SourceFile, known: &References) -> Result<()> {
        let held = known.source(kind, &file.source)?;
        let items = json!([{ "key": held.key()?, "path": FILE, "mode": file.mode & 0o777 }]);
        let (stem, volume) = match kind {
            SourceKind::Secret => {
                let secret = json!({ "secretName": held.name, "items": items });
                ("secret", json!({ "secret": secret }))
            }
            SourceKind::Config => {
                let config = json!({ "name": held.name, "items": items });
                ("config", json!({ "configMap": config }))
            }
        };
        let mount = json!({ "mountPath": file.target, "subPath": FILE, "readOnly": true });
        self.add(stem, volume, mount);
        if held.is_template {
            self.templates.insert(file.target.clone());
        }
        if (file.uid, file.gid) != (0, 0) {
            self.owners
                .insert(file.target.clone(), (file.uid, file.gid));
        }
        Ok(())
    }
}

/// A mount as a volume of the pod and its place, when a pod can say all of it.
fn said(mount: &Mount) -> Option<(Value, Value)> {
    match mount {
        Mount::Bind {
            source,
            target,
            read_only,
            propagation,
            create_source,
            submounts: Submounts::Follow,
        } if is_plain(source) && !asks(target) => {
            let kind = if *create_source {
                "DirectoryOrCreate"
            } else {
                ""
            };
            let volume = json!({ "hostPath": { "path": source, "type": kind } });
            let mut place = place(target, *read_only);
            match propagation.as_deref() {
                None | Some("" | "rprivate") => {}
                Some("rslave") => place["mountPropagation"] = "HostToContainer".into(),
                Some("rshared") => place["mountPropagation"] = "Bidirectional".into(),
                Some(_) => return None,
            }
            Some((volume, place))
        }
        Mount::Tmpfs {
            target,
            size_bytes,
            mode: None | Some(0o1777),
            options,
        } if options.is_empty() && !asks(target) => {
            Some((memory(*size_bytes), place(target, false)))
        }
        _ => None,
    }
}

fn is_plain(source: &Path) -> bool {
    let text = source.to_str();
    let up = |text: &str| text.split('/').any(|part| part == "..");
    text.is_some_and(|text| source.is_absolute() && !asks(text) && !up(text))
}

pub(super) fn place(target: &str, read_only: bool) -> Value {
    match read_only {
        true => json!({ "mountPath": target, "readOnly": true }),
        false => json!({ "mountPath": target }),
    }
}

pub(super) fn memory(bytes: Option<u64>) -> Value {
    let mut directory = json!({ "medium": "Memory" });
    if let Some(bytes) = bytes.filter(|bytes| *bytes > 0) {
        directory["sizeLimit"] = bytes.to_string().into();
    }
    json!({ "emptyDir": directory })
}

/// An `emptyDir` has other mount options than a tmpfs and survives a restart. Only a privileged container of a pod
/// may have shared propagation.
fn differs_in_pod(mount: &Mount) -> bool {
    match mount {
        Mount::Bind { propagation, .. } => propagation.as_deref() == Some("rshared"),
        other => matches!(other, Mount::Tmpfs { .. }),
    }
}
