//! Asks before a command destroys data of a protected environment.
//!
//! The project's record has the protection too, so it holds however the project is selected.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use orc_base::{Kind, Name, Result};
use orc_compose::job::need::{Consent, Need};
use orc_compose::job::notice::Report;
use orc_compose::model::Project;
use orc_compose::plan::Up;
use orc_compose::record::Record;
use orc_compose::record::data::{DataMount, DataSource, overlaps};
use orc_compose::record::paths::written_volumes;
use orc_compose::state::labels;
use orc_host::container::ContainerFilter;

use crate::context::ProjectContext;
use crate::record;

/// Returns `Ok` if the command may go on. `effect` continues "this command".
pub(crate) async fn confirm(context: &ProjectContext<'_>, effect: &str) -> Result<()> {
    if context.options.yes || context.options.dry_run {
        return Ok(());
    }
    let Some(environment) = read(context).await?.protecting(context.project) else {
        return Ok(());
    };
    let consent = Consent::Protected {
        project: context.project.name.clone(),
        environment,
        effect: effect.to_owned(),
    };
    context.world.job.need(Need::Consent(consent))
}

/// The command itself reports a damaged record, and rebuilds it.
async fn read(context: &ProjectContext<'_>) -> Result<Record> {
    match record::read(context).await {
        Err(error) if error.kind() == Kind::Invalid => Ok(Record::default()),
        result => result,
    }
}

/// For a restore or a clone. `effect` continues "this command".
pub(crate) async fn confirm_replacement(context: &ProjectContext<'_>, effect: &str) -> Result<()> {
    confirm(context, effect).await?;
    let mut sources = written(context.project, &[]);
    let record = read(context).await?;
    if record.environment.is_none() && !context.project.has_environments {
        return Ok(());
    }
    sources.extend(record.data.mounts.into_iter().map(|mount| mount.source));
    confirm_shared(context, &sources, "replaces").await
}

/// For `down -v`.
pub(crate) async fn confirm_removal(context: &ProjectContext<'_>) -> Result<()> {
    confirm(context, "deletes its volumes").await?;
    confirm_shared(context, &own_volumes(context.project), "deletes").await
}

/// Those that another environment may have too. A fixed `name` may be the default name in this project.
fn own_volumes(project: &Project) -> Vec<DataSource> {
    let named = project.volumes.iter().filter(|(key, volume)| {
        !volume.external
            && (project.has_environments || volume.name != format!("{}_{key}", project.name))
    });
    named
        .map(|(_, volume)| DataSource::Volume(volume.name.clone()))
        .collect()
}

/// A bind, an NFS export or a disk, which volumes of different names can share.
fn device(options: &BTreeMap<String, String>) -> Option<DataSource> {
    let path = options.get("device").filter(|path| path.contains('/'))?;
    Some(DataSource::Path(path.into()))
}

/// What the project writes to, and another environment of the same files could too. Omits what `known` has.
fn written(project: &Project, known: &[DataMount]) -> Vec<DataSource> {
    let is_new = |source: &DataSource| known.iter().all(|old| !is_same(&old.place(), source));
    let mut sources = Vec::new();
    for volume in written_volumes(project) {
        let name = DataSource::Volume(volume.name.clone());
        if is_new(&name) {
            sources.extend(device(&volume.driver_opts).into_iter().chain([name]));
        }
    }
    let services = project.services.values();
    let binds = services.flat_map(|service| &service.volumes);
    let paths = binds
        .filter(|mount| mount.kind == "bind" && !mount.read_only)
        .filter_map(|mount| Some(DataSource::Path(mount.source.as_ref()?.into())));
    sources.extend(paths.filter(is_new));
    sources
}

fn is_same(one: &DataSource, other: &DataSource) -> bool {
    use DataSource::{SharedVolume, Volume};
    match (one, other) {
        (Volume(one) | SharedVolume(one), Volume(other) | SharedVolume(other)) => one == other,
        _ => one == other,
    }
}

/// Asks if another project, which is protected, has its data in one of `sources`.
async fn confirm_shared(
    context: &ProjectContext<'_>,
    sources: &[DataSource],
    verb: &str,
) -> Result<()> {
    let world = context.world;
    if sources.is_empty() || context.options.yes || world.is_scoped() {
        return Ok(());
    }
    let containers = context
        .world
        .host
        .list_containers(&ContainerFilter::everything())
        .await?;
    let volumes = context.world.host.list_known_volumes().await?;
    let all = containers
        .iter()
        .map(|one| &one.labels)
        .chain(volumes.iter().map(|one| &one.labels));
    let mut names = BTreeSet::from_iter(all.filter_map(|all| all.get(labels::PROJECT).cloned()));
    let copies = orc_compose::state::target::optional(world.membership.volume_copies()).await;
    names.extend(copies.into_iter().flatten().map(|copy| copy.project));
    // After `down`, a project whose data is in directories has only its record.
    names.extend(context.project.sibling_names.clone());
    // The checkout, and what is above it, has every environment's data.
    let is_below = |path: &Path| !context.project.working_dir.starts_with(path);
    let touches = |theirs: &DataSource| {
        sources.iter().any(|own| match (own, theirs) {
            (DataSource::Path(own), DataSource::Path(theirs)) if own != theirs => {
                overlaps(own, theirs) && is_below(own) && is_below(theirs)
            }
            _ => is_same(own, theirs),
        })
    };
    let is_shared = |mount: &&DataMount| {
        let mut backing = volumes
            .iter()
            .filter(|volume| is_same(&mount.source, &DataSource::Volume(volume.name.clone())))
            .filter_map(|volume| device(&volume.options));
        touches(&mount.source) || backing.any(|device| touches(&device))
    };
    for name in names
        .into_iter()
        .filter(|name| *name != context.project.name && name.parse::<Name>().is_ok())
    {
        let other = world.named(&name);
        let other = &context.with_project(&other);
        if let Some(mount) = read(other).await?.data.mounts.iter().find(is_shared) {
            confirm(other, &format!("{verb} its data in {mount}")).await?;
        }
    }
    Ok(())
}

/// For a release that discards anonymous volumes, or has the settings of another environment than the last one.
pub(crate) async fn confirm_release(context: &ProjectContext<'_>, up: &Up) -> Result<()> {
    if up.renew_anonymous_volumes {
        confirm(context, "discards its anonymous volumes").await?;
    }
    let (project, record) = (context.project, read(context).await?);
    if project.has_environments {
        let new = written(project, &record.data.mounts);
        confirm_shared(context, &new, "writes to").await?;
    }
    let selected = project.selected.as_ref().map(|own| &own.name);
    let Some(last) = record
        .environment
        .filter(|last| record.location.is_some() && selected != Some(&last.name))
    else {
        return Ok(());
    };
    let effect = format!("deploys it without `--env-name {}`", last.name);
    if last.protected && !context.options.yes && !context.options.dry_run {
        return confirm(context, &effect).await;
    }
    context.warn(&format!(
        "project {} is environment {}, and this command {effect}",
        project.name, last.name
    ));
    Ok(())
}
