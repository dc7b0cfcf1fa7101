//! Stores the values of a release's secrets and configs, and gives them back to a rollback or restore.

use crate::release::state::RecordedState;
use orc_compose::model::paths::Paths;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use orc_base::{Id, Result};
use orc_compose::job::notice::Report;
use orc_compose::model::{Project, Severity};
use orc_compose::record::secrets::{self, Value};
use orc_compose::record::{Location, Record, Revision};

use crate::context::ProjectContext;
use crate::files::server::shares_directory;

/// Gives the services of `intent` the IDs of their values. Returns those that the target has yet to store.
pub(super) async fn identify(
    context: &ProjectContext<'_>,
    record: &Record,
    intent: &mut Revision,
) -> BTreeMap<String, Value> {
    let (project, records, location) =
        (context.project, &context.world.records, context.location());
    let (mut ids, mut new) = (BTreeMap::new(), BTreeMap::new());
    // What an editor deploys is in the namespace, which has a quota.
    let services = project
        .services
        .values()
        .filter(|_| !context.world.is_scoped());
    'names: for name in BTreeSet::from_iter(services.flat_map(secrets::names)) {
        let Some(value) = Value::read(project, &name) else {
            continue;
        };
        let mut id = Id::random().short().to_owned();
        for known in record.secret_versions(&name) {
            if records
                .secret(&project.name, known, location)
                .await
                .ok()
                .flatten()
                .as_ref()
                != Some(&value)
            {
                continue;
            } else if matches!(
                records.secret_at(&project.name, known, location).await,
                Ok(Some(_))
            ) {
                ids.insert(name, known.clone());
                continue 'names;
            }
            id.clone_from(known);
            break;
        }
        ids.insert(name, id.clone());
        new.insert(id, value);
    }
    for (name, recorded) in &mut intent.services {
        let names = project.service(name).into_iter().flat_map(secrets::names);
        recorded.secrets = names
            .filter_map(|name| Some((name.clone(), ids.get(&name)?.clone())))
            .collect();
    }
    new
}

/// Stored values on their way into a project.
#[derive(Default)]
pub(super) struct Values {
    /// By name. Each has its ID.
    shared: BTreeMap<String, (String, Value)>,
    /// By service and name, where another service has a different one.
    own: Vec<(String, String, Value)>,
}

impl Values {
    /// Those of `revision`, which gets the IDs of the ones that stand in. `changed` services come first. Nobody regains
    /// access to a route, and its certificate is that of the last good release.
    pub(super) async fn of_revision(
        context: &ProjectContext<'_>,
        record: &Record,
        (revision, project): (&mut Revision, &Project),
        changed: &BTreeSet<String>,
    ) -> Result<Self> {
        let (mut this, number) = (Self::default(), revision.number);
        let routes = BTreeMap::from_iter(project.services.values().flat_map(secrets::of_routes));
        let mut services = Vec::from_iter(&mut revision.services);
        services.sort_by_key(|(name, _)| !changed.contains(*name));
        for (service, recorded) in services {
            for name in project
                .service(service)
                .into_iter()
                .flat_map(secrets::names)
            {
                let (own, is_input) = (
                    recorded.secrets.remove(&name),
                    secrets::is_input(project, &name),
                );
                let newest = record
                    .secret_versions(&name)
                    .first()
                    .copied()
                    .filter(|_| is_input);
                let preferred = match routes.get(&name) {
                    Some(true) => newest,
                    Some(false) => record
                        .good()
                        .flat_map(|good| good.services.values())
                        .find_map(|service| service.secrets.get(&name)),
                    None => None,
                };
                let found = read(context, preferred.into_iter().chain(&own).chain(newest)).await?;
                if is_input
                    && changed.contains(service)
                    && preferred.is_none()
                    && (own.is_none() || own.as_ref() != found.as_ref().map(|(id, _)| id))
                {
                    context.warn(&format!(
                        "revision {number} has no stored value of {name}, so the deployed one stays"
                    ));
                }
                let Some((id, value)) = found else { continue };
                recorded.secrets.insert(name.clone(), id.clone());
                match this.shared.get(&name) {
                    None => drop(this.shared.insert(name, (id, value))),
                    Some((other, _)) if *other != id && changed.contains(service) => {
                        this.own.push((service.clone(), name, value));
                    }
                    Some(_) => {}
                }
            }
        }
        Ok(this)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.shared.contains_key(name)
    }

    /// On a host, a container mounts a file of the server, unless that has another content.
    pub(super) async fn supply(
        &self,
        context: &ProjectContext<'_>,
        project: &mut Project,
    ) -> Result<()> {
        if self.shared.is_empty() {
            return Ok(());
        }
        let is_on_host = context.location() == Location::Host;
        let is_local = is_on_host && shares_directory(context.world, project).await?;
        let as_root = is_on_host
            && context
                .world
                .host
                .info()
                .await?
                .security
                .iter()
                .any(|name| name == "rootless");
        let owned = |value: &Value| Value {
            owner: if as_root { (0, 0) } else { value.owner },
            ..value.clone()
        };
        for (service, name, value) in &self.own {
            owned(value).supply_to(project, service, name)?;
        }
        for (name, (_, value)) in &self.shared {
            let in_memory = match secrets::file(project, name) {
                Some(path)
                    if is_on_host
                        && (is_local || super::replay::is_on_server(context, path).await) =>
                {
                    project.paths.read(path).ok() != Some(value.content.bytes()?)
                }
                _ => false,
            };
            if in_memory {
                owned(value)
            } else {
                value.clone()
            }
            .supply(project, name, in_memory)?;
        }
        Ok(())
    }
}

/// The first of `ids` that is still stored.
async fn read<'a>(
    context: &ProjectContext<'_>,
    ids: impl Iterator<Item = &'a String>,
) -> Result<Option<(String, Value)>> {
    for id in ids {
        if let Some(value) = context
            .world
            .records
            .secret(&context.project.name, id, context.location())
            .await?
        {
            return Ok(Some((id.clone(), value)));
        }
    }
    Ok(None)
}

/// Before a restore removes the containers: stores the values that they have from files which were changed since `up`.
pub(crate) async fn adopt_live(context: &ProjectContext<'_>) -> Result<()> {
    let mut state = RecordedState::open(context, context.observe().await?).await?;
    let Some(latest) = state
        .record
        .revisions
        .iter()
        .rfind(|latest| latest.author.is_none())
    else {
        return Ok(());
    };
    let mut project = latest.definition(&context.project.name)?;
    let names = Vec::from_iter(secrets::live_files(&project, &state.running).into_keys());
    if names.is_empty() {
        return Ok(());
    }
    project.paths = Paths::closed(context.world.platform.mounted(&project).0);
    for name in names {
        let stored = read(context, state.record.secret_versions(&name).into_iter()).await?;
        let Some(((old, _), live)) = stored
            .zip(Value::read(&project, &name))
            .filter(|((_, stored), live)| stored.content != live.content)
        else {
            continue;
        };
        let new = Id::random().short().to_owned();
        let services = state
            .record
            .revisions
            .iter_mut()
            .flat_map(|revision| revision.services.values_mut());
        services
            .flat_map(|service| service.secrets.values_mut())
            .filter(|id| **id == old)
            .for_each(|id| id.clone_from(&new));
        state.secrets.insert(new, live);
    }
    state.try_save(context).await
}

/// The files that the project's revisions read their secrets from.
pub(crate) fn files(record: &Record, name: &str) -> Vec<PathBuf> {
    let own = record
        .revisions
        .iter()
        .filter(|revision| revision.author.is_none());
    let files = own
        .filter_map(|revision| revision.definition(name).ok())
        .flat_map(|project| {
            project
                .secrets
                .into_values()
                .filter_map(|secret| secret.file)
        });
    Vec::from_iter(BTreeSet::from_iter(files))
}

/// Gives `revision` the newest value of each of its secrets.
pub(super) fn use_newest(record: &Record, revision: &mut Revision) {
    for (name, id) in revision
        .services
        .values_mut()
        .flat_map(|service| &mut service.secrets)
    {
        if let Some(newest) = record
            .secret_versions(name)
            .first()
            .filter(|_| name.starts_with("secrets."))
        {
            id.clone_from(newest);
        }
    }
}

/// A restored project with the secrets that were last deployed, because those of its backup may have been revoked.
pub(crate) async fn keep_current(context: &ProjectContext<'_>, record: &Record) -> Result<Project> {
    let (mut project, mut values) = (context.project.clone(), Values::default());
    // The client has neither the data that is in place nor these.
    project.findings.retain(|finding| {
        !matches!(
            finding.severity,
            Severity::Missing | Severity::MissingAtStart
        )
    });
    let routes = BTreeMap::from_iter(project.services.values().flat_map(secrets::of_routes));
    for name in BTreeSet::from_iter(project.services.values().flat_map(secrets::names)) {
        if !name.starts_with("secrets.") || !secrets::is_input(&project, &name) {
            continue;
        }
        let good = record
            .good()
            .flat_map(|good| good.services.values())
            .find_map(|service| service.secrets.get(&name));
        let ids = good
            .filter(|_| routes.get(&name) == Some(&false))
            .into_iter()
            .chain(record.secret_versions(&name));
        let Some((id, current)) = read(context, ids).await? else {
            continue;
        };
        if Value::read(&project, &name).and_then(|old| old.bytes().ok()) != Some(current.bytes()?) {
            context.warn(&format!(
                "{name} has changed since the backup, and keeps its current value"
            ));
            values.shared.insert(name, (id, current));
        }
    }
    values.supply(context, &mut project).await?;
    orc_compose::lower::set_input_digests(&mut project);
    Ok(project)
}
