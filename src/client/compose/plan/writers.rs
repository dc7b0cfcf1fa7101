//! The rule that an item of data has one writer, for both targets. Does no I/O.
//!
//! What one file runs together shares what it mounts, and so do unrelated projects. The fault is a second copy of one
//! service: its next version, or the same service under another name or in another project. Each container has its own
//! PID namespace, so a database's lock file does not notice that copy.
//!
//! Names tell what a project's own workloads write. The nodes add who else does, by device and inode: see [`Usage`].

use std::collections::BTreeMap;
use std::path::Path;

use orc_base::{Error, Result};
use orc_host::container::Mount;
use orc_notation::reference;

use crate::lower;
use crate::model::Project;
use crate::model::service::Service;
use crate::plan::claims::{self, Claim, Claims, Fate};
use crate::plan::{Plan, rolling};
use crate::state::usage::{Usage, Writer};

impl Usage {
    /// Those of the `mounts` that can hold data, without their writers.
    pub fn of_mounts(service: &str, image: &str, mounts: &[Mount]) -> Vec<Self> {
        let written = mounts.iter().filter(|mount| claims::data(mount).is_some());
        Vec::from_iter(written.map(|mount| Self {
            workload: service.to_owned(),
            service: service.to_owned(),
            image: image.to_owned(),
            mount: mount.clone(),
            is_special: false,
            writers: Vec::new(),
        }))
    }

    /// Those of a project on a host.
    pub fn of_project(project: &Project) -> Vec<Self> {
        Vec::from_iter(project.services.values().flat_map(|service| {
            let image = service.image_name(&project.name);
            Self::of_mounts(&service.name, &image, &mounts_on_host(project, service))
        }))
    }

    /// Whether `writer` is this service under another project name.
    fn is_copy(&self, project: &str, writer: &Writer) -> bool {
        let is_id = |image: &str| image.starts_with("sha256:");
        let repository = |image: &str| reference::normalize(reference::split(image).0);
        // Without `image`, the name of a built image changes with that of the project.
        let is_built = |image: &str, project: &str| {
            let named = |separator| repository(&format!("{project}{separator}{}", self.service));
            ['-', '_'].map(named).contains(&repository(image))
        };
        writer.project != project
            && writer.service == self.service
            && Path::new(&writer.target) == Path::new(self.mount.target())
            && (is_id(&self.image)
                || is_id(&writer.image)
                || repository(&self.image) == repository(&writer.image)
                || is_built(&self.image, project)
                    && is_built(&writer.image, &writer.project)
                    && !writer.has_own_directory)
    }
}

/// With those of `volumes_from`. Creating a container reports the errors.
pub(super) fn mounts_on_host(project: &Project, service: &Service) -> Vec<Mount> {
    let lenders = service
        .volumes_from
        .iter()
        .filter_map(|text| project.service(text.trim_end_matches(":rw")));
    let all = lenders.chain([service]);
    all.flat_map(|service| lower::mounts::mounts(project, service).unwrap_or_default())
        .collect()
}

fn is_concurrent(project: &Project, service: &str, target: &str) -> bool {
    project
        .service(service)
        .is_some_and(|service| service.is_concurrent(target))
}

/// What a workload will write.
#[derive(Debug, Default)]
pub(crate) struct Writes {
    /// What each replica has to itself, with its path in the container.
    pub(crate) exclusive: Vec<(String, Claim)>,
    /// What any number of copies may write.
    pub(crate) concurrent: Claims,
}

impl Writes {
    /// Adds a mount of `service`. If the file runs several replicas on it, it `is_shared`.
    pub(crate) fn add(
        &mut self,
        project: &Project,
        usages: &[Usage],
        service: &str,
        mount: &Mount,
        is_shared: bool,
    ) {
        let target = mount.target();
        let is_special = usages.iter().any(|usage| {
            usage.is_special && usage.service == service && usage.mount.target() == target
        });
        if is_special || is_concurrent(project, service, target) {
            self.concurrent.extend(claims::of_mount(mount));
        } else if !is_shared {
            let all = claims::of_mount(mount).map(|claim| (target.to_owned(), claim));
            self.exclusive.extend(all);
        }
    }

    /// The first exclusive mount whose data is `held` by the running version. `None` holds everything.
    pub(super) fn overlap(&self, writer: &str, held: Option<&Claims>) -> Option<Overlap> {
        let (target, _) = self.exclusive.iter().find(|(_, claim)| {
            held.is_none_or(|held| {
                held.iter()
                    .any(|other| other == claim || claims::nested(claim, other).is_some())
            })
        })?;
        Some(Overlap {
            writer: writer.to_owned(),
            target: target.clone(),
        })
    }
}

/// Data that a service's next version would write together with the one that runs.
#[derive(Debug)]
pub(crate) struct Overlap {
    writer: String,
    target: String,
}

impl Overlap {
    /// For a plan that replaces the running version, and so has to stop it first. Reports that if the file asks for
    /// `start-first`. A canary is refused: it needs both versions, and without it an untested one gets all requests.
    pub(crate) fn stop_first(
        &self,
        project: &Project,
        service: &Service,
        is_rollback: bool,
        plan: &mut Plan,
    ) -> Result<()> {
        let (name, Self { writer, target }) = (&service.name, self);
        let hint = format!("list {target} in `x-orc-concurrent` if that is safe");
        match rolling::strategy(service, None, 1, is_rollback)? {
            Some(strategy) if strategy.canary && !project.as_docker => {
                return Err(Error::conflict(format!(
                    "the canary of service {name} would write to the data at {target} together with {writer}: remove `canary` from its route, or {hint}"
                )));
            }
            Some(strategy) if strategy.start_first => plan.warn(format!(
                "service {name}: stopping the old version before starting the new one, because both would write to {target}: {hint}"
            )),
            _ => {}
        }
        Ok(())
    }
}

/// What a service of the project writes by device and inode, in the names that the file has for it now.
pub(super) fn aliases<'u>(
    usages: &'u [Usage],
    project: &'u str,
) -> impl Iterator<Item = (&'u str, Claim)> {
    usages.iter().flat_map(move |usage| {
        let own = usage
            .writers
            .iter()
            .filter(move |one| one.project == project);
        own.filter_map(|writer| Some((writer.service.as_str(), claims::data(&usage.mount)?)))
    })
}

/// Fails if a service that starts with these mounts already runs on one of them under another project name.
pub fn check_projects<'u>(
    project: &Project,
    starting: impl IntoIterator<Item = &'u Usage>,
) -> Result<()> {
    if project.as_docker {
        return Ok(());
    }
    Error::all(starting.into_iter().filter_map(|usage| {
        let (service, target) = (&usage.service, usage.mount.target());
        if usage.is_special || is_concurrent(project, service, target) {
            return None;
        }
        let mut writers = usage.writers.iter();
        let Writer { name, project: other, .. } = writers.find(|one| usage.is_copy(&project.name, one))?;
        Some(Error::conflict(format!(
            "service {service} would write to the data at {target} together with {name} of project {other}: \
             use `-p {other}` if that is the same project, give each its own data, or list {target} in `x-orc-concurrent` if that is safe"
        )))
    }))
}

/// Fails if one of `wanted` would begin to write to an orphan's data: after a rename, that is the same service twice.
pub(super) fn check_orphans(
    running: &BTreeMap<&str, (Fate, Claims)>,
    wanted: &BTreeMap<&str, Claims>,
    plan: &mut Plan,
) -> Result<()> {
    let orphans = running
        .iter()
        .filter(|(_, (fate, _))| matches!(fate, Fate::Orphaned | Fate::Tolerated));
    for (holder, (fate, held)) in orphans {
        for (service, claim) in claims::new_claims(running, wanted) {
            // Often the outer one is only a checkout that is mounted for its code.
            if let Some(source) = held.iter().find_map(|other| claims::nested(claim, other)) {
                plan.warn(format!("service {service} writes to {source}, which overlaps the data of the orphan {holder}: `--remove-orphans` stops that first"));
            }
            let (Claim::Data(source, _), true) = (claim, held.contains(claim)) else {
                continue;
            };
            if *fate == Fate::Orphaned {
                return Err(Error::conflict(format!(
                    "service {service} would write to {source} together with {holder}, which is still running but no longer in the Compose file: add `--remove-orphans`"
                )));
            }
            plan.warn(format!(
                "service {service} writes to {source}, and so does the orphan {holder} whenever it runs"
            ));
        }
    }
    Ok(())
}
