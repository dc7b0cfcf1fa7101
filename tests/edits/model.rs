//! What must run after each command, and with which data.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Command, Seen};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Data {
    Volume(u32),
    Relative(u32),
    Absolute(u32),
    /// In `../files`, as with Dokploy.
    Beside(u32),
    /// All of `../files`.
    AllBeside,
    /// A volume. The service that mounts it runs PostgreSQL.
    Database,
}

impl Data {
    /// The volume's key, or the last component of the path.
    pub(crate) fn name(self) -> String {
        match self {
            Self::Volume(key) => format!("v{key}"),
            Self::Relative(key) => format!("d{key}"),
            Self::Absolute(key) => format!("a{key}"),
            Self::Beside(key) => format!("b{key}"),
            Self::AllBeside => "files".into(),
            Self::Database => "pg".into(),
        }
    }

    /// As the Compose file has it.
    pub(crate) fn source(self, root: &str) -> String {
        match self {
            Self::Volume(_) | Self::Database => self.name(),
            Self::Relative(_) => format!("./{}", self.name()),
            Self::Absolute(_) => format!("{root}/{}", self.name()),
            Self::Beside(_) => format!("../files/{}", self.name()),
            Self::AllBeside => format!("../{}", self.name()),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Fault {
    #[default]
    None,
    Unhealthy,
    /// Unhealthy, with `failure_action: rollback`.
    RolledBack,
    NoImage,
    /// Its command ends with status 0. Only a push notices that.
    Exits,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Service {
    pub(crate) version: u32,
    pub(crate) fault: Fault,
    pub(crate) port: Option<u16>,
    pub(crate) data: Option<Data>,
    pub(crate) network: u32,
    pub(crate) extra_replicas: u64,
}

pub(crate) type Services = BTreeMap<String, Service>;

/// A source, and for a relative path the checkout that has it.
type Store = (Data, u32);

/// What a backup or a clone must hold.
#[derive(Debug, Clone)]
pub(crate) struct Snapshot {
    pub(crate) services: Services,
    pub(crate) rows: BTreeMap<Data, Vec<u32>>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Model {
    pub(crate) file: Services,
    pub(crate) running: Services,
    pub(crate) is_on_cluster: bool,
    /// Renaming a directory does not make it another checkout.
    pub(crate) checkout: u32,
    good: Vec<Services>,
    /// The latest release has failed or was refused, so a rollback returns to the last good one.
    pub(crate) has_failed: bool,
    /// How many of the oldest good states may have lost their volumes to a prune.
    pruned: usize,
    /// Changes whenever data may have been created anew.
    pub(crate) generation: u32,
    /// The versions that have run without a fault.
    pub(crate) worked: BTreeSet<(String, u32)>,
    homes: BTreeMap<Data, u32>,
    rows: BTreeMap<Store, Vec<u32>>,
}

impl Model {
    /// Returns whether the command succeeds.
    pub(crate) fn apply(&mut self, command: &Command) -> bool {
        match command {
            Command::Up {
                service,
                remove_orphans,
                scale,
            } => return self.up(service.as_ref(), *remove_orphans, scale.as_ref()),
            Command::KilledUp { service, .. } => return self.up(Some(service), false, None),
            Command::RestartedUp { .. } => return self.up(None, true, None),
            Command::HandOver { to_cluster } => {
                self.generation += 1;
                self.is_on_cluster = *to_cluster;
                return self.up(None, true, None);
            }
            // All or nothing. It may neither leave data behind, nor mount a path that the user has not granted.
            Command::Push => {
                let is_allowed = |(name, new): (&String, &Service)| {
                    let old = self.running.get(name).and_then(|old| old.data);
                    let is_granted = !matches!(new.data, Some(Data::Absolute(_) | Data::AllBeside))
                        || self.running.values().any(|old| old.data == new.data);
                    new.fault == Fault::None && is_granted && (old.is_none() || old == new.data)
                };
                return self.file.iter().all(is_allowed) && self.up(None, true, None);
            }
            Command::Rollback { .. } => {
                let kept = self.rollback_depth();
                let Some(target) = self.good[..kept].last() else {
                    return false;
                };
                self.running = target.clone();
                self.good.truncate(kept);
                self.finish();
            }
            // A one-off container has no database server.
            Command::Run { service, .. } if self.file[service].data == Some(Data::Database) => {}
            Command::Run { service, row } => self.append(service, *row),
            Command::UnconfirmedDown | Command::UpCopy => return false,
            Command::Down => self.running.clear(),
            Command::Prune => {
                self.generation += 1;
                self.pruned = self.rollback_depth().saturating_sub(1);
            }
            Command::Plan | Command::LoseNode => {}
        }
        true
    }

    /// The number of good states up to the one that a rollback returns to.
    fn rollback_depth(&self) -> usize {
        self.good
            .len()
            .saturating_sub(usize::from(!self.has_failed))
    }

    pub(crate) fn is_rollback_pruned(&self) -> bool {
        (1..=self.pruned).contains(&self.rollback_depth())
    }

    fn up(
        &mut self,
        only: Option<&String>,
        remove_orphans: bool,
        scale: Option<&(String, u64)>,
    ) -> bool {
        let mut deployed = self.file.clone();
        deployed.retain(|name, _| only.is_none_or(|only| only == name));
        let orphans = self
            .running
            .iter()
            .filter(|(name, _)| !remove_orphans && !self.file.contains_key(*name));
        let taken = Vec::from_iter(orphans.filter_map(|(_, orphan)| orphan.data));
        if deployed.values().any(|service| {
            matches!(service.fault, Fault::NoImage | Fault::RolledBack)
                || service.data.is_some_and(|data| taken.contains(&data))
        }) {
            self.has_failed = true;
            return false;
        }
        self.running
            .retain(|name, _| !remove_orphans || self.file.contains_key(name));
        for (name, service) in &mut deployed {
            service.extra_replicas = scale
                .filter(|(scaled, _)| scaled == name)
                .map_or(0, |(_, count)| count - 1);
            if let Some(data) = service.data {
                self.mount(data);
            }
        }
        self.running.extend(deployed.clone());
        self.finish();
        deployed
            .values()
            .all(|service| service.fault == Fault::None)
    }

    /// On a host, another checkout has other data, as in Compose.
    fn mount(&mut self, data: Data) {
        if matches!(data, Data::Relative(_))
            && !(self.is_on_cluster && self.homes.contains_key(&data))
        {
            self.generation +=
                u32::from(self.homes.insert(data, self.checkout) != Some(self.checkout));
        }
    }

    /// The services as they run, whatever the file says. One that has failed has its last good definition, unless it is
    /// new or mounts other data.
    pub(crate) fn snapshot(&self) -> Snapshot {
        let mut services = self.running.clone();
        for (name, service) in &mut services {
            if service.fault != Fault::None
                && let Some(good) = self.good.last().and_then(|good| good.get(name))
                && good.data == service.data
            {
                service.clone_from(good);
            }
        }
        let mounted = services.values().filter_map(|service| service.data);
        let rows = mounted
            .map(|data| (data, self.rows[&self.locate(data)].clone()))
            .collect();
        Snapshot { services, rows }
    }

    /// Returns the rows of the mounted data that it replaces.
    pub(crate) fn restore(&mut self, snapshot: &Snapshot, only: Option<Data>) -> Vec<Vec<u32>> {
        let mounted = Vec::from_iter(self.running.keys().filter_map(|name| self.store(name)));
        self.generation += 1;
        if only.is_none() {
            snapshot.rows.keys().for_each(|data| self.mount(*data));
            self.running.clone_from(&snapshot.services);
            self.finish();
        }
        let mut replaced = Vec::new();
        for (data, rows) in &snapshot.rows {
            if only.is_none_or(|only| only == *data) {
                let store = self.locate(*data);
                let old = self.rows.insert(store, rows.clone());
                replaced.extend(old.filter(|_| mounted.contains(&store)));
            }
        }
        replaced
    }

    fn finish(&mut self) {
        let working = self
            .running
            .iter()
            .filter(|(_, service)| service.fault == Fault::None);
        self.worked
            .extend(working.map(|(name, service)| (name.clone(), service.version)));
        self.has_failed = self
            .running
            .values()
            .any(|service| service.fault != Fault::None);
        if !self.has_failed && self.good.last() != Some(&self.running) {
            self.good.push(self.running.clone());
        }
    }

    pub(crate) fn store(&self, service: &str) -> Option<Store> {
        Some(self.locate(self.running.get(service)?.data?))
    }

    fn locate(&self, data: Data) -> Store {
        (data, self.homes.get(&data).copied().unwrap_or(0))
    }

    fn append(&mut self, service: &str, row: u32) {
        if let Some(store) = self.store(service) {
            self.rows.entry(store).or_default().push(row);
        }
    }

    /// See [`crate::System::observe`].
    pub(crate) fn observe(&mut self, row: u32) -> BTreeMap<String, Seen> {
        let seen = self.running.clone().into_iter().map(|(name, service)| {
            let rows = self
                .store(&name)
                .and_then(|store| self.rows.get(&store))
                .cloned()
                .unwrap_or_default();
            self.append(&name, row);
            (
                name,
                Seen {
                    version: service.version,
                    replicas: 1 + service.extra_replicas,
                    port: service.port,
                    rows,
                },
            )
        });
        seen.collect()
    }
}
