//! What the fake engine and cluster have mounted, and the invariant that no directory has two writers.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use orc_base::{Result, Time};
use orc_compose::state::deployed::Deployed;
use orc_compose::state::labels;
use orc_host::Host;
use orc_host::container::{ContainerFilter, ContainerSpec, Mount};
use orc_host::fake::cluster::FakeCluster;
use orc_host::swarm::TaskState;
use orc_host::volume::writers::{Place, PlaceUse, WritableMount};
use parking_lot::Mutex;

const TASK_SERVICE: &str = "com.docker.swarm.service.name";

/// A running container or task with data.
#[derive(Debug)]
pub(crate) struct Replica {
    service: String,
    created: Time,
    /// Its version asks for `start-first`, and so has one replica.
    is_alone: bool,
    place: Place,
    /// Of the directory when it was first seen, since a mount follows a rename.
    inode: Option<u64>,
    mount: WritableMount,
}

impl Replica {
    fn writes_to(&self, place: &Place, inode: Option<u64>) -> bool {
        self.place == *place || inode.is_some() && self.inode == inode
    }
}

#[derive(Default)]
pub(crate) struct Mounts {
    /// The directory that stands for the node's `/`.
    pub(crate) prefix: PathBuf,
    /// By the ID of the container or task.
    pub(crate) replicas: Mutex<BTreeMap<String, Replica>>,
    /// The first, if there has been one.
    pub(crate) violation: Mutex<Option<String>>,
}

async fn inode(host: &dyn Host, prefix: &Path, place: &Place) -> Option<u64> {
    let path = match place {
        Place::Path(path) => path.clone(),
        Place::Volume { name, .. } => {
            let volume = host.inspect_volume(name).await.ok()?;
            PathBuf::from(volume.options.get("device")?)
        }
    };
    Some(
        prefix
            .join(path.strip_prefix("/").ok()?)
            .metadata()
            .ok()?
            .ino(),
    )
}

fn replica(service: &str, name: &str, spec: &ContainerSpec, created: Time) -> Option<Replica> {
    let mount = spec.mounts.iter().find(|mount| mount.target() == "/data")?;
    Some(Replica {
        service: service.to_owned(),
        created,
        is_alone: spec.labels.contains_key(orc_edits::STARTS_FIRST),
        place: match mount {
            Mount::Bind { source, .. } => Place::Path(source.clone()),
            Mount::Volume { name, subpath, .. } => Place::Volume {
                name: name.clone(),
                subpath: subpath.clone(),
            },
            _ => return None,
        },
        inode: None,
        mount: WritableMount {
            container: name.to_owned(),
            labels: spec.labels.clone(),
            image: spec.image.clone(),
            target: mount.target().to_owned(),
        },
    })
}

impl Mounts {
    /// Reads what runs. The tasks of a fake `cluster` have no containers.
    pub(crate) async fn update(&self, host: &dyn Host, cluster: Option<&FakeCluster>) {
        let found = self.check(host, cluster).await.expect("read the mounts");
        let mut violation = self.violation.lock();
        *violation = violation.take().or(found);
    }

    async fn check(
        &self,
        host: &dyn Host,
        cluster: Option<&FakeCluster>,
    ) -> Result<Option<String>> {
        let mut all = BTreeMap::new();
        for one in host.list_containers(&ContainerFilter::default()).await? {
            let service = one.labels.get(labels::SERVICE);
            let found = replica(
                service.unwrap_or_else(|| &one.labels[TASK_SERVICE]),
                &one.name,
                &one.spec,
                one.created,
            );
            all.extend(found.map(|found| (one.id, found)));
        }
        let deployed = match cluster {
            Some(cluster) => Deployed::read(cluster, "shop").await?,
            None => Deployed::default(),
        };
        for service in &deployed.services {
            let (spec, key) = (&service.spec, deployed.key(&service.spec.name));
            // The fake replaces all tasks at once, where a real cluster follows these.
            let mut policies = spec.update.iter().chain(&spec.rollback);
            if spec.mounts().next().is_some() && policies.any(|policy| policy.start_first) {
                return Ok(Some(format!(
                    "the cluster may start a second task of {key}"
                )));
            }
            for task in deployed.active_tasks(service) {
                let found = replica(key, &task.name, &task.spec.container, task.created);
                if let Some(mut found) = found.filter(|_| task.state >= TaskState::Starting) {
                    let label = TASK_SERVICE.to_owned();
                    found.mount.labels.insert(label, spec.name.clone());
                    all.insert(task.id.clone(), found);
                }
            }
        }
        for (id, found) in &mut all {
            let known = self.replicas.lock().get(id).and_then(|old| old.inode);
            found.inode = match known {
                Some(_) => known,
                None => inode(host, &self.prefix, &found.place).await,
            };
        }
        let violation = all.iter().find_map(|(id, new)| {
            let (_, old) = all.iter().find(|(other, old)| {
                *other != id
                    && old.writes_to(&new.place, new.inode)
                    && (old.service != new.service || new.is_alone && old.created <= new.created)
            })?;
            Some(format!("{old:#?} and {new:#?} write to one directory"))
        });
        *self.replicas.lock() = all;
        Ok(violation)
    }

    pub(crate) async fn find(&self, host: &dyn Host, place: &Place) -> PlaceUse {
        let inode = inode(host, &self.prefix, place).await;
        let all = self.replicas.lock();
        let same = all.values().filter(|one| one.writes_to(place, inode));
        PlaceUse {
            is_special: false,
            writers: same.map(|one| one.mount.clone()).collect(),
        }
    }
}
