//! The versions of a stack's secrets and configs. Their content is immutable and running tasks may still
//! need the old one, so new content gets a new name: `shop_key`, then `shop_key.v2`.

use std::collections::BTreeMap;

use orc_base::{Error, Kind, Result};
use orc_host::ingress::settings::{ROUTE, secret_names};
use orc_host::swarm::{Service, ServiceSpec, Services, Source, SourceKind, SourceSpec, TaskSpec};

use crate::model::resources::FileSource;
use crate::stack::model::{Stack, StackSource};

/// The name of the version with the desired content, by kind and base name.
type VersionedNames = BTreeMap<(SourceKind, String), String>;

/// All secrets and configs of a cluster.
pub(super) async fn list(cluster: &dyn Services) -> Result<Vec<(SourceKind, Source)>> {
    let mut all = Vec::new();
    for kind in [SourceKind::Secret, SourceKind::Config] {
        all.extend(
            cluster
                .list_sources(kind)
                .await?
                .into_iter()
                .map(|source| (kind, source)),
        );
    }
    Ok(all)
}

/// Points the services at the versions with the desired content, and leaves in `stack.sources` only those
/// that must be created. Changes nothing in the cluster, except labels if `relabel` is set.
pub async fn resolve(stack: &mut Stack, cluster: &dyn Services, relabel: bool) -> Result<()> {
    if stack.sources.is_empty() {
        return Ok(());
    }
    let (existing, desired) = (list(cluster).await?, std::mem::take(&mut stack.sources));
    let mut names = VersionedNames::new();
    for source in &desired {
        let (kind, base_name) = (source.kind, &source.spec.name);
        let is_taken = |name: &str| {
            name != base_name
                && desired
                    .iter()
                    .any(|item| item.kind == kind && item.spec.name == name)
        };
        let versions: BTreeMap<u32, &Source> = existing
            .iter()
            .filter(|(item_kind, item)| *item_kind == kind && !is_taken(&item.spec.name))
            .filter_map(|(_, item)| Some((version(base_name, &item.spec.name)?, item)))
            .filter(|(number, _)| *number == 1 || !source.has_fixed_name)
            .collect();
        let mut source = source.clone();
        let mut found = None;
        for candidate in versions.values().rev() {
            if has_content(&source, candidate, cluster, relabel).await? {
                found = Some(candidate.spec.name.clone());
                break;
            }
        }
        let name = match (found, versions.last_key_value()) {
            (Some(name), _) => name,
            (None, Some(_)) if source.has_fixed_name => {
                return Err(Error::invalid(format!(
                    "{base_name} already exists in the cluster with different content, and the Compose file sets a fixed name: change or remove `name`"
                )));
            }
            (None, last) => {
                let later = last
                    .into_iter()
                    .flat_map(|(last, _)| u64::from(*last) + 1..);
                let next_name = later
                    .map(|number| format!("{base_name}.v{number}"))
                    .find(|name| !is_taken(name));
                let name = next_name.unwrap_or_else(|| base_name.clone());
                source.spec.name.clone_from(&name);
                stack.sources.push(source);
                name
            }
        };
        names.insert((kind, base_name.clone()), name);
    }
    stack
        .services
        .iter_mut()
        .for_each(|spec| rename(spec, &names));
    Ok(())
}

/// Returns the version number if `name` is a version of `base_name`.
pub(crate) fn version(base_name: &str, name: &str) -> Option<u32> {
    match name.strip_prefix(base_name)? {
        "" => Some(1),
        suffix => suffix
            .strip_prefix(".v")?
            .parse()
            .ok()
            .filter(|number| *number > 1),
    }
}

/// A secret cannot be read back, so this attempts an update, which the API rejects unless the content is the
/// same.
async fn has_content(
    desired: &StackSource,
    existing: &Source,
    cluster: &dyn Services,
    relabel: bool,
) -> Result<bool> {
    // To the API, empty data means unchanged data. No secret is empty.
    let is_empty = desired.kind == SourceKind::Config && existing.spec.data.0.is_empty();
    if desired.spec.data.0.is_empty() && !is_empty {
        return Ok(false);
    }
    let spec = SourceSpec {
        name: existing.spec.name.clone(),
        labels: if relabel {
            &desired.spec.labels
        } else {
            &existing.spec.labels
        }
        .clone(),
        ..desired.spec.clone()
    };
    match cluster
        .update_source(desired.kind, &spec.name, existing.version, &spec)
        .await
    {
        Err(error) if error.kind() == Kind::Invalid => Ok(false),
        updated => updated.map(|()| true),
    }
}

/// Whether a service mounts a secret or config, or names it in a route.
pub(super) fn is_used_by(spec: &ServiceSpec, kind: SourceKind, name: &str) -> bool {
    used_names(spec, kind).iter().any(|used| used == name)
}

fn used_names(spec: &ServiceSpec, kind: SourceKind) -> Vec<String> {
    let label = spec
        .labels
        .get(ROUTE)
        .filter(|_| kind == SourceKind::Secret);
    let mut routes = label
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default();
    let files = spec.containers().flat_map(|task| match kind {
        SourceKind::Secret => &task.secrets,
        SourceKind::Config => &task.configs,
    });
    let certificates = secret_names(&mut routes).map(std::mem::take);
    files
        .map(|file| file.source.clone())
        .chain(certificates)
        .collect()
}

/// The newest version of a secret or config that services use now.
pub fn mounted_version(
    deployed: &[Service],
    kind: SourceKind,
    base_name: &str,
) -> Option<FileSource> {
    let names = deployed
        .iter()
        .flat_map(|service| used_names(&service.spec, kind));
    let (_, name) = names
        .filter_map(|name| Some((version(base_name, &name)?, name)))
        .max()?;
    Some(FileSource {
        external: true,
        name: Some(name),
        ..FileSource::default()
    })
}

fn rename(spec: &mut ServiceSpec, names: &VersionedNames) {
    let rename = |kind, name: &mut String| {
        if let Some(version) = names.get(&(kind, name.clone())) {
            name.clone_from(version);
        }
    };
    let in_task = |task: &mut TaskSpec| {
        task.secrets
            .iter_mut()
            .for_each(|file| rename(SourceKind::Secret, &mut file.source));
        task.configs
            .iter_mut()
            .for_each(|file| rename(SourceKind::Config, &mut file.source));
    };
    in_task(&mut spec.task);
    spec.task
        .sidecars
        .iter_mut()
        .for_each(|sidecar| in_task(&mut sidecar.task));
    if let Some(label) = spec.labels.get_mut(ROUTE)
        && let Ok(mut routes) = serde_json::from_str(label)
    {
        secret_names(&mut routes).for_each(|name| rename(SourceKind::Secret, name));
        *label = routes.to_string();
    }
}
