//! Loads a revision for a rollback, with or without a checkout, and reports the files that it cannot restore.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use orc_base::{Error, Result};
use orc_compose::job::definition::Definition;
use orc_compose::job::need::Need;
use orc_compose::job::notice::Report;
use orc_compose::model::Project;
use orc_compose::model::resources::FileSource;
use orc_compose::plan::{Plan, Up};
use orc_compose::record::data::{DataMount, DataSource};
use orc_compose::record::paths::{mounted_files, relative_path};
use orc_compose::record::{Location, Revision, Spec, untrusted};
use orc_compose::stack::sources::mounted_version;
use orc_compose::state::observe::Observed;
use orc_host::swarm::{Service, SourceKind};

use crate::context::ProjectContext;
use crate::data::outdated::OVERRIDE_HINT;
use crate::data::{inventory, paths};
use crate::files::manifest;
use crate::release::state::RecordedState;
use crate::world::World;

/// The project of a revision, and the revision with the paths of that project.
pub(crate) struct Replayed<'a> {
    pub(crate) project: Project,
    pub(crate) revision: Revision,
    /// `None` if the client has not loaded it, because it is not trusted.
    definition: Option<&'a Definition>,
}

impl Replayed<'_> {
    pub(crate) fn context<'r>(&'r self, context: &'r ProjectContext<'r>) -> ProjectContext<'r> {
        ProjectContext {
            local: self
                .definition
                .map_or(context.local, |definition| &definition.local),
            revision: self.definition.map(|_| self.revision.number),
            ..context.with_project(&self.project)
        }
    }
}

/// The job's world, restricted to the permissions of the revision's author.
pub(super) async fn permissions_of(
    context: &ProjectContext<'_>,
    revision: &Revision,
) -> Result<World> {
    match &revision.author {
        Some(_) if !context.world.is_scoped() && context.location() == Location::Cluster => {
            context.world.confined(&context.project.name).await
        }
        _ => Ok(context.world.clone()),
    }
}

/// The client loads the revision's file, because it has the secrets.
pub(crate) async fn load<'a>(
    context: &ProjectContext<'a>,
    state: &RecordedState,
    revision: &Revision,
) -> Result<Replayed<'a>> {
    let (own, location) = (context.project, context.location());
    for (name, service) in &revision.services {
        if let (Some(Spec::Container(_)), Location::Cluster)
        | (Some(Spec::Service(_)), Location::Host) = (&service.adopted, location)
        {
            return Err(Error::conflict(format!(
                "service {name} of revision {} was not deployed by `orc up`, so it can be restored only on {}",
                revision.number,
                location.other()
            )));
        }
    }
    if context.world.is_scoped() {
        let deployed = context.services().await?.list_services().await?;
        let project = untrusted::project(revision, own, &deployed, &state.observed)?;
        return Ok(Replayed {
            project,
            revision: revision.clone(),
            definition: None,
        });
    }
    revision.check_trusted()?;
    let (directory, job) = (
        directory(context, state, revision).await,
        &context.world.job,
    );
    let (environment, moved) = (
        state.record.environment.clone(),
        revision.in_directory(&directory)?,
    );
    job.need(Need::Revision {
        revision: revision.clone().into(),
        directory,
        environment,
    })?;
    let definition = job.inputs.revisions.get(&revision.number);
    let definition = definition.ok_or_else(|| Error::invalid("the request lacks the revision"))?;
    let mut project = moved.project(context.world.load(definition)?, &state.observed)?;
    if location == Location::Cluster {
        use_deployed_sources(&mut project, &context.deployed().await?.services);
    }
    Ok(Replayed {
        project,
        revision: moved,
        definition: Some(definition),
    })
}

/// Another manager may have built the revision's images. One that no node has is reported by [`load`].
pub(super) async fn fetch_images(
    context: &ProjectContext<'_>,
    state: &mut RecordedState,
    revision: &Revision,
) -> Result<()> {
    let local = revision
        .services
        .values()
        .filter(|service| service.digests.is_empty() && !service.image_id.is_empty());
    let missing = BTreeSet::from_iter(
        local
            .map(|service| &service.image_id)
            .filter(|id| state.observed.image(id).is_none()),
    );
    if missing.is_empty()
        || context.world.is_scoped()
        || context.options.dry_run
        || !context.target.fetch_builds(context, missing).await
    {
        return Ok(());
    }
    state.observe_images(context).await
}

/// Gives `observed` the data that a rollback returns to: the anonymous volumes that services last had, and the
/// directories of the last good revision if only failed releases have used those of another checkout.
pub(super) async fn restore_data(
    context: &ProjectContext<'_>,
    state: &RecordedState,
    up: &Up,
    observed: &mut Observed,
) -> Result<()> {
    let recorded = &state.record.data;
    for (service, replicas) in recorded
        .anonymous
        .iter()
        .filter(|_| !context.world.is_scoped())
    {
        observed
            .inherited_volumes
            .entry(service.clone())
            .or_insert_with(|| replicas.clone());
    }
    let mut data = inventory::read(context, observed).await?;
    let scope = up.scope(context.project)?;
    let is_replaced = |mount: &DataMount| {
        scope.contains(&mount.service) && !up.unchanged.contains(&mount.service)
    };
    // A plan has one source for each project path, which is that of its first mount.
    let is_up = |mount: &DataMount| {
        state
            .running
            .services
            .get(&mount.service)
            .is_some_and(|found| found.is_up)
    };
    data.mounts
        .sort_by_key(|mount| !(is_replaced(mount) && is_up(mount)));
    let (mut warnings, mut sources) = (BTreeSet::new(), BTreeMap::new());
    for mount in &mut data.mounts {
        let Some((relative, _)) = mount.local_path() else {
            continue;
        };
        let relative = relative.clone();
        if let Some(good) = recorded.good_path(mount)
            && is_on_server(context, good).await
        {
            warnings.insert(format!("{relative} returns to {}, and what the failed release wrote is left behind in {mount}", good.display()));
            mount.source = DataSource::Path(good.clone());
        }
        if is_replaced(mount)
            && is_up(mount)
            && let DataSource::Path(path) = &mount.source
            && is_on_server(context, path).await
        {
            let first = sources
                .entry(relative.clone())
                .or_insert_with(|| mount.clone());
            if first.source != mount.source && !up.allow_empty_volumes {
                return Err(Error::conflict(format!(
                    "{relative} is {first} for service {} and {mount} for service {}: run `orc up` in the checkout that has the data, {OVERRIDE_HINT}",
                    first.service, mount.service
                )));
            }
        }
    }
    context.warn_all(&Vec::from_iter(warnings));
    observed.data = Some(data);
    Ok(())
}

/// Disables the tools that have already run: services of a profile that nothing depends on, such as a seed job.
pub(super) fn skip_completed_tools(project: &mut Project, completed: &BTreeSet<String>) {
    let others = project.services.values().filter(|service| {
        service.profiles.is_empty()
            || service
                .restart
                .as_deref()
                .is_some_and(|policy| policy != "no")
            || !completed.contains(&service.name)
    });
    let needed = project.with_dependencies(&others.map(|service| service.name.clone()).collect());
    project.disabled.extend(
        project
            .services
            .extract_if(.., |name, _| !needed.contains(name)),
    );
}

/// For deploying a service that the revision has as stopped.
pub(super) fn with_started(mut revision: Revision, service: &str) -> Revision {
    revision
        .services
        .entry(service.to_owned())
        .and_modify(|recorded| recorded.stopped = false);
    revision
}

/// The checkout for what a revision does not store. On a host, bind mounts are live, so the revision's own is best.
async fn directory(
    context: &ProjectContext<'_>,
    state: &RecordedState,
    revision: &Revision,
) -> PathBuf {
    let latest = state
        .record
        .revisions
        .iter()
        .rev()
        .find(|other| other.author.is_none())
        .unwrap_or(revision);
    let candidates = [
        &revision.working_dir,
        &latest.working_dir,
        &context.project.working_dir,
    ];
    if context.location() == Location::Host {
        for directory in candidates {
            if is_on_server(context, directory).await {
                return directory.clone();
            }
        }
    }
    candidates
        .into_iter()
        .rev()
        .find(|directory| context.project.paths.is_dir(directory))
        .unwrap_or(&latest.working_dir)
        .clone()
}

async fn is_on_server(context: &ProjectContext<'_>, path: &Path) -> bool {
    path.has_root()
        && paths::inspect(context, "", path)
            .await
            .is_some_and(|state| state.kind.has_content())
}

fn is_on_client(project: &Project, source: &FileSource) -> bool {
    source.external
        || source.content.is_some()
        || source.file_content.is_some()
        || source
            .file
            .as_ref()
            .is_some_and(|file| project.paths.exists(file))
            && source.plaintext().is_ok()
        || source
            .environment
            .as_ref()
            .is_some_and(|name| project.environment.contains_key(name))
}

/// Replaces each secret and config that the client lacks by the version that the cluster's services use.
fn use_deployed_sources(project: &mut Project, deployed: &[Service]) {
    for (key, source) in &mut project.secrets {
        let config = format!(
            "{}_{}",
            project.name,
            crate::files::secrets::empty_secret_key(key)
        );
        if source.plaintext().is_err()
            && mounted_version(deployed, SourceKind::Config, &config).is_some()
        {
            source.decrypted = Some(Ok(Default::default()));
        }
    }
    for (kind, sources) in [
        (SourceKind::Secret, project.secrets.clone()),
        (SourceKind::Config, project.configs.clone()),
    ] {
        for (key, source) in sources {
            if is_on_client(project, &source) {
                continue;
            }
            let name = source
                .name
                .clone()
                .unwrap_or_else(|| format!("{}_{key}", project.name));
            let name = mounted_version(deployed, kind, &name)
                .and_then(|found| found.name)
                .unwrap_or(name);
            let is_secret = kind == SourceKind::Secret;
            // Without its own settings, a mount has the owner and mode that the file had.
            let tasks = deployed
                .iter()
                .flat_map(|service| service.spec.containers());
            let mounted = tasks
                .flat_map(|task| {
                    if is_secret {
                        &task.secrets
                    } else {
                        &task.configs
                    }
                })
                .find(|file| file.source == name);
            let references = project.services.values_mut().flat_map(|service| {
                if is_secret {
                    &mut service.secrets
                } else {
                    &mut service.configs
                }
            });
            for reference in
                references.filter(|reference| reference.source == key && source.file.is_some())
            {
                if let Some(file) = mounted {
                    crate::files::secrets::default_attributes(
                        reference,
                        (file.uid, file.gid, file.mode),
                    );
                }
            }
            let all = if is_secret {
                &mut project.secrets
            } else {
                &mut project.configs
            };
            all.insert(
                key,
                FileSource {
                    external: true,
                    name: Some(name),
                    ..source
                },
            );
        }
    }
}

/// Compares the files that the services will see with those of `revision`, and updates that. Fails if one is gone.
pub(crate) async fn check_files(
    context: &ProjectContext<'_>,
    revision: &mut Revision,
    up: &Up,
    plan: &Plan,
) -> Result<()> {
    let (project, number, scope) = (context.project, revision.number, up.scope(context.project)?);
    let mut current = manifest::describe(context, &plan.sent);
    let (mut missing, mut differing, mut unknown) =
        (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for (name, recorded) in revision
        .services
        .iter_mut()
        .filter(|(name, _)| scope.contains(*name))
    {
        let (Some(service), is_unchanged) = (project.service(name), up.unchanged.contains(name))
        else {
            continue;
        };
        if recorded.adopted.is_some() && !is_unchanged {
            context.warn(&format!(
                "service {name} of revision {number} was not deployed by `orc up`: its hooks and the files that were copied into it are not recorded"
            ));
        }
        let secrets = service
            .secrets
            .iter()
            .filter_map(|reference| project.secrets.get(&reference.source));
        let secrets = secrets.filter(|source| !is_on_client(project, source));
        let mut needed = Vec::from_iter(secrets.filter_map(|source| source.file.as_deref()));
        let mut files = current.remove(name).unwrap_or_default();
        for (target, path) in mounted_files(project, service) {
            let (Some(old), new) = (
                recorded.files.get_mut(&target),
                files.remove(&target).unwrap_or_default(),
            ) else {
                continue;
            };
            if old.sent.is_some() && (is_unchanged || old.sent == new.sent) {
                continue;
            }
            let relative = relative_path(project, path);
            if !project.paths.exists(path) && old.digest.as_deref() != Some("") {
                needed.push(path);
                unknown.insert(relative);
                continue;
            }
            if old.digest.is_none() || new.digest.is_none() {
                unknown.insert(relative);
            } else {
                differing.extend(manifest::differences(&relative, old, &new));
            }
            *old = new;
        }
        for path in needed.into_iter().filter(|_| !is_unchanged) {
            if !is_on_server(context, path).await {
                missing.insert(relative_path(project, path));
            }
        }
    }
    let list = |paths: BTreeSet<String>| Vec::from_iter(paths).join(", ");
    if !missing.is_empty() {
        return Err(Error::not_found(format!(
            "revision {number} needs {}, which the server does not have: run the command in a checkout that does",
            list(missing)
        )));
    }
    for (paths, verb) in [(differing, "differ"), (unknown, "may differ")] {
        if !paths.is_empty() {
            context.warn(&format!(
                "these files are not rolled back, and {verb} from revision {number}: {}",
                list(paths)
            ));
        }
    }
    Ok(())
}
