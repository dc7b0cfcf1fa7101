//! Decides, for both targets, how ports and data pass from one service to another.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result};
use orc_host::container::Mount;
use orc_host::network::{PortBinding, Protocol};
use orc_host::swarm::ServiceSpec;
use orc_host::volume::is_data_path;

use crate::record::data::{DataSource, overlaps};

pub(crate) const HANDED_OVER: &str = "another service takes its port or data";

/// Something that a running service occupies.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Claim {
    Port(u16, Protocol),
    /// With the subpath.
    Data(DataSource, Option<String>),
}

pub(crate) type Claims = BTreeSet<Claim>;

/// What a plan does with a running service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Stays,
    /// It keeps running, although the file no longer has it.
    Orphaned,
    /// Like `Orphaned`, but it is stopped, or the user ignores orphans.
    Tolerated,
    /// It is replaced, or may be stopped.
    Ends,
    Removed,
}

/// The directory of a volume that has these driver options.
pub(crate) fn of_bind_volume(options: &BTreeMap<String, String>) -> Option<Claim> {
    options
        .get("o")?
        .split(',')
        .find(|word| word.ends_with("bind"))?;
    Some(Claim::Data(
        DataSource::Path(options.get("device")?.into()),
        None,
    ))
}

/// The source of `claim`, if it and `other` are different but overlapping parts of a directory or volume.
fn overlap<'c>(claim: &'c Claim, other: &Claim) -> Option<&'c DataSource> {
    let (Claim::Data(source, part), Claim::Data(other_source, other_part)) = (claim, other) else {
        return None;
    };
    let is_nested = match (source, other_source) {
        (DataSource::Path(path), DataSource::Path(other)) => overlaps(path, other),
        _ => {
            source == other_source
                && overlaps(
                    part.as_deref().unwrap_or_default().as_ref(),
                    other_part.as_deref().unwrap_or_default().as_ref(),
                )
        }
    };
    (is_nested && claim != other).then_some(source)
}

fn data(mount: &Mount) -> Option<Claim> {
    match mount {
        Mount::Bind {
            source,
            read_only: false,
            ..
        } if is_data_path(source) => Some(Claim::Data(DataSource::Path(source.clone()), None)),
        Mount::Volume {
            name,
            subpath,
            read_only: false,
            ..
        } if !name.is_empty() => {
            let subpath = subpath.clone().filter(|path| !path.is_empty());
            Some(Claim::Data(DataSource::Volume(name.clone()), subpath))
        }
        _ => None,
    }
}

pub(crate) fn of_container(mounts: &[Mount], ports: &[PortBinding]) -> Claims {
    let ports = ports
        .iter()
        .filter_map(|binding| Some(Claim::Port(binding.host_ports?.0, binding.port.protocol)));
    mounts.iter().filter_map(data).chain(ports).collect()
}

pub(crate) fn of_service(spec: &ServiceSpec) -> Claims {
    let ports = spec
        .ports
        .iter()
        .filter_map(|port| Some(Claim::Port(port.published?, port.protocol)));
    let directories = spec.mounts().filter_map(|mount| match mount {
        Mount::Volume {
            options,
            subpath: None,
            read_only: false,
            ..
        } => of_bind_volume(options),
        _ => None,
    });
    spec.mounts()
        .filter_map(data)
        .chain(directories)
        .chain(ports)
        .collect()
}

/// The services that must stop before each of `wanted` starts. Fails if one would write to an orphan's data: after a
/// rename, that is the same database twice.
pub(crate) fn predecessors(
    running: &BTreeMap<&str, (Fate, Claims)>,
    wanted: &BTreeMap<&str, Claims>,
    warnings: &mut Vec<String>,
) -> Result<BTreeMap<String, BTreeSet<String>>> {
    let mut all: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (service, claims) in wanted {
        let is_new = |claim: &&Claim| {
            running
                .get(service)
                .is_none_or(|(_, held)| !held.contains(claim))
        };
        // Through a link or a renamed directory, two paths can be the same.
        let is_path = |claim: &Claim| matches!(claim, Claim::Data(DataSource::Path(_), _));
        if claims.iter().filter(is_new).any(is_path) {
            let removed = running
                .iter()
                .filter(|(_, (fate, held))| *fate == Fate::Removed && held.iter().any(is_path));
            all.insert(
                (*service).to_owned(),
                removed.map(|(name, _)| (*name).to_owned()).collect(),
            );
        }
        for claim in claims.iter().filter(is_new) {
            // Often the outer one is only a checkout that is mounted for its code.
            for (holder, (_, held)) in running
                .iter()
                .filter(|(_, (fate, _))| matches!(fate, Fate::Orphaned | Fate::Tolerated))
            {
                warnings.extend(held.iter().find_map(|other| overlap(claim, other)).map(|source| format!("service {service} writes to {source}, which overlaps the data of the orphan {holder}: `--remove-orphans` stops that first")));
            }
            for (holder, (fate, _)) in running.iter().filter(|(_, (_, held))| held.contains(claim))
            {
                match (fate, claim) {
                    (Fate::Orphaned, Claim::Data(source, _)) => {
                        return Err(orphan_conflict(service, source, holder));
                    }
                    (Fate::Tolerated, Claim::Data(source, _)) => warnings.push(format!(
                        "service {service} writes to {source}, and so does the orphan {holder} whenever it runs"
                    )),
                    (Fate::Ends | Fate::Removed, _)
                        if wanted.get(holder).is_none_or(|kept| !kept.contains(claim)) =>
                    {
                        all.entry((*service).to_owned())
                            .or_default()
                            .insert((*holder).to_owned());
                    }
                    _ => {}
                }
            }
        }
    }
    Ok(all)
}

pub fn orphan_conflict(service: &str, source: &DataSource, holder: &str) -> Error {
    Error::conflict(format!(
        "service {service} would write to {source} together with {holder}, which is still running but no longer in the Compose file: add `--remove-orphans`"
    ))
}
