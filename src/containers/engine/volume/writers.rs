//! Finds the containers that write to a place, by device and inode.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use orc_host::container::origin::PROJECT_LABELS;
use orc_host::container::{Container, Mount, MountKind, MountPoint};
use orc_host::volume::writers::{Place, PlaceUse, WritableMount, WriterQuery};
use orc_linux::root::Root;
use rustix::fs::{Mode, OFlags};

use crate::core::Core;

/// A device and an inode.
type Identity = (u64, u64);

struct Mounted<'c> {
    container: &'c Container,
    mount: &'c MountPoint,
    /// A plugin's volume or a network share has an inode only while it is mounted, so names count too.
    place: Place,
    /// What the container has mounted, and what it would mount after a restart. They differ after a rename.
    identities: [Option<Identity>; 2],
}

/// Returns one answer for each place of the query. `containers` are the active ones.
pub(super) fn find(core: &Core, containers: &[Container], query: &WriterQuery) -> Vec<PlaceUse> {
    let mut all = Vec::new();
    for container in containers {
        let is_own = PROJECT_LABELS
            .iter()
            .any(|key| container.labels.get(*key) == Some(&query.project));
        for mount in &container.mounts {
            if !mount.read_only
                && (is_own || query.targets.contains(Path::new(&mount.target)))
                && let Some(place) = place_of(container, mount)
            {
                let source = path_of(core, &place).and_then(|path| path.metadata().ok());
                all.push(Mounted {
                    container,
                    mount,
                    place,
                    identities: [
                        mounted_identity(container, &mount.target),
                        source.map(|found| (found.dev(), found.ino())),
                    ],
                });
            }
        }
    }
    let answer = |place: &Place| {
        let found = path_of(core, place).and_then(|path| path.metadata().ok());
        let identity = found.as_ref().map(|found| (found.dev(), found.ino()));
        let same = all.iter().filter(|other| {
            other.place == *place || identity.is_some() && other.identities.contains(&identity)
        });
        PlaceUse {
            is_special: found.is_some_and(|found| !found.is_dir() && !found.is_file()),
            writers: Vec::from_iter(same.map(|other| WritableMount {
                container: other.container.name.clone(),
                labels: other.container.labels.clone(),
                image: other.container.spec.image.clone(),
                target: other.mount.target.clone(),
            })),
        }
    };
    query.places.iter().map(answer).collect()
}

fn place_of(container: &Container, mount: &MountPoint) -> Option<Place> {
    match mount.kind {
        MountKind::Bind => Some(Place::Path(mount.source.clone().into())),
        MountKind::Volume => Some(Place::Volume {
            name: mount.name.clone()?,
            subpath: container.spec.mounts.iter().find_map(|own| match own {
                Mount::Volume {
                    target, subpath, ..
                } if Path::new(target) == Path::new(&mount.target) => subpath.clone(),
                _ => None,
            }),
        }),
        MountKind::Image | MountKind::Tmpfs => None,
    }
}

fn path_of(core: &Core, place: &Place) -> Option<PathBuf> {
    match place {
        Place::Path(path) => Some(path.clone()),
        Place::Volume { name, subpath } => {
            let mut path = PathBuf::from(core.volumes.get(name).ok()?.mountpoint);
            path.extend(subpath);
            path.is_absolute().then_some(path)
        }
    }
}

fn mounted_identity(container: &Container, target: &str) -> Option<Identity> {
    let root = format!("/proc/{}/root", container.state.pid()?);
    let root = Root::open(Path::new(&root)).ok()?;
    let inside = root.open_at(target, OFlags::PATH, Mode::empty()).ok()?;
    let found = std::fs::File::from(inside).metadata().ok()?;
    Some((found.dev(), found.ino()))
}
