//! Turns a revision back into a project, from what the daemon has. The client's directory and shell play no part.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use orc_base::{Error, Result};
use orc_compose::job::definition::Local;
use orc_compose::job::need::Need;
use orc_compose::job::notice::Report;
use orc_compose::lower::set_input_digests;
use orc_compose::model::Project;
use orc_compose::model::paths::{Answers, Paths};
use orc_compose::model::resources::FileSource;
use orc_compose::plan::Up;
use orc_compose::record::data::{DataMount, DataSource, OVERRIDE_HINT};
use orc_compose::record::secrets::default_attributes;
use orc_compose::record::{Location, Revision, Spec, untrusted};
use orc_compose::stack::sources::mounted_version;
use orc_compose::state::observe::Observed;
use orc_docker_api::sources::is_in_checkout;
use orc_host::swarm::{Service, SourceKind};

use crate::context::ProjectContext;
use crate::data::{inventory, paths};
use crate::release::secrets::Values;
use crate::release::state::RecordedState;
use crate::world::World;

/// The project of a revision, and the revision with the paths and secrets of that project.
pub(crate) struct Replayed {
    pub(crate) project: Project,
    pub(crate) revision: Revision,
    local: Local,
}

impl Replayed {
    pub(crate) fn context<'r>(&'r self, context: &'r ProjectContext<'r>) -> ProjectContext<'r> {
        ProjectContext {
            local: &self.local,
            revision: Some(self.revision.number),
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

/// The services of `unchanged` are to stay as they run.
pub(crate) async fn load(
    context: &ProjectContext<'_>,
    state: &RecordedState,
    revision: &Revision,
    unchanged: &BTreeSet<String>,
) -> Result<Replayed> {
    let (own, location, world) = (context.project, context.location(), context.world);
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
    if world.is_scoped() {
        let (deployed, mut revision) = (
            context.services().await?.list_services().await?,
            revision.clone(),
        );
        revision
            .services
            .values_mut()
            .for_each(|service| service.secrets.clear());
        let project = untrusted::project(&revision, own, &deployed, &state.observed)?;
        return Ok(Replayed {
            project,
            revision,
            local: context.local.clone(),
        });
    }
    revision.check_trusted()?;
    let mut revision = revision.in_directory(&directory(context, state, revision).await)?;
    for name in revision.keep_access(&state.record, &state.running)? {
        context.warn(&format!(
            "the routes of {name} keep their current access rules: only `orc up` changes those"
        ));
    }
    let (mut definition, mut local, mut answers) = (
        revision.definition(&own.name)?,
        Local::default(),
        Answers::default(),
    );
    if !is_in_checkout(&revision.working_dir) {
        (answers, local.digests) = world.platform.mounted(&definition);
    }
    definition.paths = Paths::closed(answers);
    if definition.has_providers() {
        world.job.need(Need::Programs(revision.clone().into()))?;
        local.programs.clone_from(&world.job.inputs.programs);
        definition
            .provider_outputs
            .clone_from(&world.job.inputs.provider_outputs);
    }
    let changed = revision
        .services
        .keys()
        .filter(|name| !unchanged.contains(*name))
        .cloned()
        .collect();
    let values = Values::of_revision(
        context,
        &state.record,
        (&mut revision, &definition),
        &changed,
    )
    .await?;
    let mut project = revision.project(definition, &state.observed)?;
    if location == Location::Cluster {
        use_deployed_sources(&mut project, &context.deployed().await?.services, &values);
    }
    values.supply(context, &mut project).await?;
    set_input_digests(&mut project);
    Ok(Replayed {
        project,
        revision,
        local,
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
    if context.world.is_scoped() {
        // An editor's list has only the images that are in use.
        for id in missing {
            if let Ok(image) = context.world.host.inspect_image(id).await {
                state.observed.images.push(image);
            }
        }
        return Ok(());
    }
    if missing.is_empty()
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
            warnings.insert(format!("{relative} returns to {}, and what the failed revision wrote is left behind in {mount}", good.display()));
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
pub(crate) fn with_started(mut revision: Revision, service: &str) -> Revision {
    revision
        .services
        .entry(service.to_owned())
        .and_modify(|recorded| recorded.stopped = false);
    revision
}

/// Bind mounts are live, so the revision's own directory is best. If that is gone, the project may have moved.
async fn directory(
    context: &ProjectContext<'_>,
    state: &RecordedState,
    revision: &Revision,
) -> PathBuf {
    let newest = state
        .record
        .revisions
        .iter()
        .rev()
        .find(|other| other.author.is_none() && !is_in_checkout(&other.working_dir));
    let mut candidates = [
        &revision.working_dir,
        &newest.unwrap_or(revision).working_dir,
    ];
    if context.location() == Location::Cluster {
        candidates.reverse();
    }
    for directory in candidates
        .into_iter()
        .filter(|_| !is_in_checkout(&revision.working_dir))
    {
        if is_on_server(context, directory).await {
            return directory.clone();
        }
    }
    revision.working_dir.clone()
}

pub(super) async fn is_on_server(context: &ProjectContext<'_>, path: &Path) -> bool {
    path.has_root()
        && paths::inspect(context, "", path)
            .await
            .is_some_and(|state| state.kind.has_content())
}

pub(super) fn has_content(project: &Project, source: &FileSource) -> bool {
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

/// Replaces each secret and config without a stored value by the version that the cluster's services use.
fn use_deployed_sources(project: &mut Project, deployed: &[Service], values: &Values) {
    for (key, source) in &mut project.secrets {
        let config = format!(
            "{}_{}",
            project.name,
            crate::files::secrets::empty_secret_key(key)
        );
        if source.plaintext().is_err()
            && !values.has(&format!("secrets.{key}"))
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
            let (is_secret, name) = (
                kind == SourceKind::Secret,
                source
                    .name
                    .clone()
                    .unwrap_or_else(|| format!("{}_{key}", project.name)),
            );
            if source.external
                || source.content.is_some()
                || values.has(&format!(
                    "{}.{key}",
                    if is_secret { "secrets" } else { "configs" }
                ))
                || crate::files::secrets::recorded(project, is_secret, &key).is_some()
                || mounted_version(deployed, kind, &name).is_none() && has_content(project, &source)
            {
                continue;
            }
            let name = mounted_version(deployed, kind, &name)
                .and_then(|found| found.name)
                .unwrap_or(name);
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
                    default_attributes(reference, (file.uid, file.gid, file.mode));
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
