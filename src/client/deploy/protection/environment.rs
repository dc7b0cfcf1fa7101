//! Asks before a command destroys data of a protected environment.
//!
//! The project's record has the protection too, so it holds however the project is selected.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use orc_base::{Error, Kind, Name, Result};
use orc_compose::model::Project;
use orc_compose::model::resources::Volume;
use orc_compose::plan::Up;
use orc_compose::record::Record;
use orc_compose::record::data::{DataMount, DataSource, overlaps};
use orc_compose::state::labels;
use orc_host::container::ContainerFilter;
use orc_terminal::{escape, out, prompt, terminal};

use crate::deploy::execute::ProjectContext;
use crate::deploy::{options, record};

/// The command itself reports a damaged record, and rebuilds it.
async fn read(context: &ProjectContext<'_>) -> Result<Record> {
    match record::read(context).await {
        Err(error) if error.kind() == Kind::Invalid => Ok(Record::default()),
        result => result,
    }
}

/// The name of the environment that protects the project, in its files or in its record.
pub async fn protecting(context: &ProjectContext<'_>) -> Result<Option<String>> {
    let both = [
        context.project.selected.clone(),
        read(context).await?.environment,
    ];
    let found = both.into_iter().flatten().find(|found| found.protected);
    Ok(found.map(|found| found.name))
}

/// Returns `Ok` if the command may go on. `effect` continues "this command".
pub async fn confirm(context: &ProjectContext<'_>, effect: &str, yes: bool) -> Result<()> {
    if yes || context.options.dry_run {
        return Ok(());
    }
    let Some(name) = protecting(context).await? else {
        return Ok(());
    };
    ask(&format!(
        "project {} is the protected environment {name}, and this command {effect}",
        context.project.name
    ))
    .await
}

/// Fails unless the user confirms in a terminal.
pub async fn ask(text: &str) -> Result<()> {
    if !terminal::stdin_is_terminal() {
        Err(Error::denied(format!(
            "{text}: confirm in a terminal, or with `--yes`"
        )))
    } else if prompt::confirm_async(format!("Warning: {}.", escape::line(text))).await? {
        Ok(())
    } else {
        Err(Error::denied("not confirmed: nothing was changed"))
    }
}

/// Fails if `--env-name` leads to the project of another environment, which is protected.
pub async fn check_selected(context: &ProjectContext<'_>) -> Result<()> {
    let Some(own) = &context.project.selected else {
        return Ok(());
    };
    let record = read(context).await?;
    let other = record
        .environment
        .filter(|last| last.protected && record.location.is_some() && last.name != own.name);
    Error::all(other.map(|last| {
        Error::denied(format!(
            "project {} is the protected environment {}: use that name, or give environment {} another `project_name` or `context`",
            context.project.name, last.name, own.name
        ))
    }))
}

/// For a restore or a clone. `effect` continues "this command".
pub async fn confirm_replacement(
    context: &ProjectContext<'_>,
    effect: &str,
    yes: bool,
) -> Result<()> {
    confirm(context, effect, yes).await?;
    let mut sources = written(context.project, &[]);
    let record = read(context).await?;
    if record.environment.is_none() && !context.project.has_environments {
        return Ok(());
    }
    sources.extend(record.data.mounts.into_iter().map(|mount| mount.source));
    confirm_shared(context, &sources, "replaces", yes).await
}

/// For `down -v`.
pub async fn confirm_removal(context: &ProjectContext<'_>, yes: bool) -> Result<()> {
    confirm(context, "deletes its volumes", yes).await?;
    confirm_shared(context, &own_volumes(context.project), "deletes", yes).await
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

/// The volumes that a service mounts writable.
pub(crate) fn written_volumes(project: &Project) -> impl Iterator<Item = &Volume> {
    let mounts = project
        .services
        .values()
        .flat_map(|service| &service.volumes);
    mounts
        .filter(|mount| mount.kind == "volume" && !mount.read_only)
        .filter_map(|mount| project.volumes.get(mount.source.as_ref()?))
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
    yes: bool,
) -> Result<()> {
    let connection = context.connection;
    if sources.is_empty() || yes || connection.is_scoped() {
        return Ok(());
    }
    let containers = context
        .host
        .list_containers(&ContainerFilter::everything())
        .await?;
    let volumes = context.host.list_known_volumes().await?;
    let all = containers
        .iter()
        .map(|one| &one.labels)
        .chain(volumes.iter().map(|one| &one.labels));
    let mut names = BTreeSet::from_iter(all.filter_map(|all| all.get(labels::PROJECT).cloned()));
    let copies = record::optional(connection.membership().await?.volume_copies()).await;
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
        let mut other = Project::default();
        other.name = name;
        let other = &context.with_project(&other);
        if let Some(mount) = read(other).await?.data.mounts.iter().find(is_shared) {
            confirm(other, &format!("{verb} its data in {mount}"), false).await?;
        }
    }
    Ok(())
}

/// For a release that discards anonymous volumes, or has the settings of another environment than the last one.
pub async fn confirm_release(context: &ProjectContext<'_>, up: &Up, yes: bool) -> Result<()> {
    if up.renew_anonymous_volumes {
        confirm(context, "discards its anonymous volumes", yes).await?;
    }
    let (project, record) = (context.project, read(context).await?);
    if project.has_environments {
        let new = written(project, &record.data.mounts);
        confirm_shared(context, &new, "writes to", yes).await?;
    }
    let selected = project.selected.as_ref().map(|own| &own.name);
    let Some(last) = record
        .environment
        .filter(|last| record.location.is_some() && selected != Some(&last.name))
    else {
        return Ok(());
    };
    let effect = format!("deploys it without `--env-name {}`", last.name);
    if last.protected && !yes && !context.options.dry_run {
        return confirm(context, &effect, false).await;
    }
    out::warning(&format!(
        "project {} is environment {}, and this command {effect}",
        project.name, last.name
    ));
    Ok(())
}

/// The variables for the secrets of a recorded revision. Those of one environment must not stand in for another's.
pub(crate) fn variables(own: &Project, record: &Record) -> BTreeMap<String, String> {
    let mut variables = options::environment();
    if let Some(last) = &record.environment {
        variables.insert("COMPOSE_DISABLE_ENV_FILE".into(), "true".into());
        if own
            .selected
            .as_ref()
            .is_none_or(|own| own.name != last.name)
        {
            return variables;
        }
    }
    variables.extend(own.environment.clone());
    variables
}
