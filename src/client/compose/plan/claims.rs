//! Decides, for both targets, how ports and data pass from one service to another.

use std::collections::{BTreeMap, BTreeSet};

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
pub(super) fn nested<'c>(claim: &'c Claim, other: &Claim) -> Option<&'c DataSource> {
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

pub(super) fn data(mount: &Mount) -> Option<Claim> {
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

/// With the directory of a volume that binds one.
pub(super) fn of_mount(mount: &Mount) -> impl Iterator<Item = Claim> {
    let directory = match mount {
        Mount::Volume {
            options,
            subpath: None,
            read_only: false,
            ..
        } => of_bind_volume(options),
        _ => None,
    };
    data(mount).into_iter().chain(directory)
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
    spec.mounts().flat_map(of_mount).chain(ports).collect()
}

/// What each of `wanted` does not hold yet.
pub(super) fn new_claims<'c>(
    running: &BTreeMap<&str, (Fate, Claims)>,
    wanted: &'c BTreeMap<&str, Claims>,
) -> Vec<(&'c str, &'c Claim)> {
    let mut all = Vec::new();
    for (service, claims) in wanted {
        let held = running.get(service).map(|(_, held)| held);
        let new = claims
            .iter()
            .filter(|claim| held.is_none_or(|held| !held.contains(claim)));
        all.extend(new.map(|claim| (*service, claim)));
    }
    all
}

/// The services that must stop before each of `wanted` starts.
pub(crate) fn predecessors(
    running: &BTreeMap<&str, (Fate, Claims)>,
    wanted: &BTreeMap<&str, Claims>,
) -> BTreeMap<String, BTreeSet<String>> {
    let mut all: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (service, claim) in new_claims(running, wanted) {
        for (holder, (fate, held)) in running {
            if matches!(fate, Fate::Ends | Fate::Removed)
                && held.contains(claim)
                && wanted.get(holder).is_none_or(|kept| !kept.contains(claim))
            {
                all.entry(service.to_owned())
                    .or_default()
                    .insert((*holder).to_owned());
            }
        }
    }
    all
}
