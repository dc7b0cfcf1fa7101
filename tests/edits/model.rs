//! What must run after each command, and with which data.

use std::collections::BTreeMap;

use crate::{Command, Seen};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Data {
    Volume(u32),
    Relative(u32),
    Absolute(u32),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Fault {
    #[default]
    None,
    Unhealthy,
    /// Unhealthy, with `failure_action: rollback`.
    RolledBack,
    NoImage,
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

#[derive(Debug, Clone, Default)]
pub(crate) struct Model {
    pub(crate) file: Services,
    pub(crate) running: Services,
    pub(crate) is_on_cluster: bool,
    /// Renaming a directory does not make it another checkout.
    pub(crate) checkout: u32,
    good: Vec<Services>,
    has_failed: bool,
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
            Command::HandOver { to_cluster } => {
                self.is_on_cluster = *to_cluster;
                return self.up(None, true, None);
            }
            Command::Rollback { .. } => {
                let Some(target) = self.good.iter().rev().nth(usize::from(!self.has_failed)) else {
                    return false;
                };
                self.running = target.clone();
                self.finish();
            }
            Command::Run { service, row } => self.append(service, *row),
            Command::Down => self.running.clear(),
            Command::Plan | Command::Prune | Command::LoseNode => {}
        }
        true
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
            // On a host, another checkout has other data, as in Compose.
            if let Some(data @ Data::Relative(_)) = service.data
                && !(self.is_on_cluster && self.homes.contains_key(&data))
            {
                self.homes.insert(data, self.checkout);
            }
        }
        self.running.extend(deployed.clone());
        self.finish();
        deployed
            .values()
            .all(|service| service.fault == Fault::None)
    }

    fn finish(&mut self) {
        self.has_failed = self
            .running
            .values()
            .any(|service| service.fault != Fault::None);
        if !self.has_failed && self.good.last() != Some(&self.running) {
            self.good.push(self.running.clone());
        }
    }

    pub(crate) fn store(&self, service: &str) -> Option<Store> {
        let data = self.running.get(service)?.data?;
        Some((data, self.homes.get(&data).copied().unwrap_or(0)))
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
