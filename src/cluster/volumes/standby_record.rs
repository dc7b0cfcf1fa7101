//! The cluster's record of a volume's standby copies: a ConfigMap in `kube-system`.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use orc_base::format::Format;
use orc_base::{Context, Result, Time};
use orc_host::backup::{self, Deployment};
use orc_host::journal::{Access, Entry};
use orc_host::swarm::slot_volumes::SlotMount;
use orc_host::swarm::standby::StandbySettings;
use orc_host::swarm::volumes::VolumeState;
use orc_host::volume::aside::Aside;
use orc_host::volume::snapshot::StandbyAction;
use orc_kube::kinds::{CONFIG_MAP, SECRET};
use orc_kube::{LabelSelector, ListOptions, ObjectKind, Scope};
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::Action;
use orc_reconcile::reference::Ref;
use orc_reconcile::volume::record::{NodeStatus, VolumeRecord};
use orc_swarm_api::projects;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::remote::{ClusterClient, MAX_ATTEMPTS};

const NAMESPACE: &str = "kube-system";
/// Its value is the format version.
const LABEL: &str = "orc.dev/standby";
const FORMAT: Format = Format {
    name: "standby record",
    version: 1,
};
const KEY: &str = "standby.json";
pub(super) const PRUNE_ALL: StandbyAction = StandbyAction::Prune { before: i64::MAX };

/// By volume.
pub(super) type StandbyRecords = BTreeMap<String, StandbyRecord>;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StandbyRecord {
    volume: String,
    /// The project that configured it, if any.
    pub(super) project: String,
    /// `None` if it is copied only because it is in another volume's group.
    pub(super) settings: Option<StandbySettings>,
    /// The volumes of the last snapshot, including this one.
    pub(super) group: Vec<String>,
    pub(super) is_claim: bool,
    /// The node and the creation time of the volume that was copied. `None` after a move or failover.
    pub(super) origin: Option<(String, Time)>,
    /// By node.
    pub(super) copies: BTreeMap<String, Generation>,
    pub(super) attempted: Option<Time>,
    pub(super) error: Option<String>,
    /// The node that a failover has chosen.
    pub(super) failover: Option<String>,
    /// What each node must do, in order, when it is reachable.
    pub(super) cleanup: Vec<(String, StandbyAction)>,
    /// The nodes that met the constraints of the volume's tasks, when it last had any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) allowed: Option<BTreeSet<String>>,
    /// The time of the last failover, and what it lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) failed_over: Option<(Time, String)>,
    /// When a restore last replaced the data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) restored: Option<Time>,
    /// The nodes that have not answered since the only manager restarted: see `fence.rs`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) unconfirmed: BTreeSet<String>,
    /// For an anonymous volume: where a task last mounted it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) slot_mount: Option<SlotMount>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Generation {
    pub(super) number: i64,
    /// Just before the snapshot.
    pub(super) time: Time,
    /// The file data that was sent for the whole group.
    pub(super) bytes: u64,
}

impl StandbyRecord {
    pub(super) fn remove_copy(&mut self, node: &str) {
        if self.copies.remove(node).is_some() {
            self.cleanup.push((node.to_owned(), PRUNE_ALL));
        }
    }

    /// Turns the copy on `node` into a volume of its own.
    pub(super) fn set_copy_aside(&mut self, node: &str, reason: Aside) {
        if let Some(copy) = self.copies.get(node) {
            let keep = StandbyAction::Promote {
                generation: copy.number,
                name: reason.name(&self.volume, copy.time),
            };
            self.cleanup.push((node.to_owned(), keep));
        }
        self.remove_copy(node);
    }

    /// Removes the settings and the copies. The record goes once the nodes have cleaned up.
    pub(super) fn retire(&mut self) {
        let mut cleanup = std::mem::take(&mut self.cleanup);
        cleanup.extend(self.copies.keys().map(|node| (node.clone(), PRUNE_ALL)));
        *self = Self {
            cleanup,
            ..Self::default()
        };
    }

    /// Records that the volume's data is now on `node`.
    pub(super) fn switched_to(&mut self, node: &str) {
        self.remove_copy(node);
        self.unconfirmed.clear();
        (self.origin, self.attempted, self.error, self.failover) = (None, None, None, None);
    }

    /// Why this cluster's data may be outdated.
    pub(super) fn doubt(&self) -> Option<String> {
        let node = self.unconfirmed.first()?;
        Some(format!(
            "node {node} has not answered since the manager restarted, and there may have been a failover to it: if so, run `orc swarm leave --force` here; if it is lost, run `orc node rm --force {node}`"
        ))
    }

    fn is_empty(&self) -> bool {
        self.settings.is_none() && self.copies.is_empty() && self.cleanup.is_empty()
    }
}

/// The settings of a volume, or of the one whose group it is in.
pub(super) fn effective_settings(
    records: &StandbyRecords,
    volume: &str,
) -> Option<StandbySettings> {
    let mut others = records
        .values()
        .filter(|other| other.group.iter().any(|member| member == volume));
    records
        .get(volume)?
        .settings
        .or_else(|| others.find_map(|other| other.settings))
}

/// The one copy of a volume that services use, or would adopt.
pub(super) fn primary<'w>(cache: &'w Cache, volume: &str) -> Option<VolumeRecord<'w>> {
    let mut copies = VolumeRecord::copies_of(cache, volume);
    let best = copies
        .iter()
        .map(|copy| copy.state())
        .min()
        .filter(|state| *state <= VolumeState::Available)?;
    copies.retain(|copy| copy.state() == best);
    (copies.len() == 1).then(|| copies[0])
}

pub(super) fn has_data(cache: &Cache, copy: VolumeRecord<'_>) -> bool {
    copy.node_status(cache).is_reachable() && !copy.is_missing(cache)
}

pub(super) fn node_status(cache: &Cache, node: &str) -> NodeStatus {
    cache
        .nodes
        .get("", node)
        .map_or(NodeStatus::Removed, |node| NodeStatus::from_node(node))
}

fn decode(object: &ConfigMap) -> Result<(String, StandbyRecord)> {
    let parse = || -> Result<StandbyRecord> {
        FORMAT.check(
            object
                .labels()
                .get(LABEL)
                .and_then(|version| version.parse().ok())
                .unwrap_or(1),
        )?;
        Ok(serde_json::from_str(
            object
                .data
                .as_ref()
                .and_then(|data| data.get(KEY))
                .map_or("", String::as_str),
        )?)
    };
    let record = parse().context(|| format!("read ConfigMap {NAMESPACE}/{}", object.name()))?;
    Ok((record.volume.clone(), record))
}

fn write(volume: String, mut record: StandbyRecord, objects: &[ConfigMap]) -> Option<Action> {
    let target = Ref::new::<ConfigMap>(
        NAMESPACE,
        &format!("standby-{}", orc_swarm::id::from_uid(&volume)),
    );
    record.volume = volume;
    let data = Some(BTreeMap::from([(
        KEY.to_owned(),
        json!(record).to_string(),
    )]));
    match objects.iter().find(|object| object.name() == target.name) {
        None if record.is_empty() => None,
        None => {
            let metadata = ObjectMeta {
                name: Some(target.name.clone()),
                namespace: Some(NAMESPACE.into()),
                labels: Some([(LABEL.into(), FORMAT.version.to_string())].into()),
                ..ObjectMeta::default()
            };
            Some(Action::Create {
                target,
                object: json!(ConfigMap {
                    metadata,
                    data,
                    ..ConfigMap::default()
                }),
            })
        }
        Some(object) if record.is_empty() => Some(Action::delete_unchanged(target, object)),
        Some(object) => {
            (object.data != data).then(|| Action::patch(target, object, json!({ "data": data })))
        }
    }
}

impl ClusterClient {
    async fn standby_objects(&self, version: &str) -> Result<Vec<ConfigMap>> {
        let options = ListOptions {
            labels: LabelSelector::parse(LABEL)?,
            version: version.into(),
            ..ListOptions::default()
        };
        let list = self
            .objects
            .list(&Scope::namespaced(&CONFIG_MAP, NAMESPACE), &options)
            .await?;
        list.items.iter().map(orc_kube::Object::to).collect()
    }

    /// Fails while the journal of a project says that its data is incomplete.
    pub(super) async fn check_journal(&self, project: &str) -> Result<()> {
        let mut journal =
            projects::history(&*self.objects, &projects::journal_name(project)).await?;
        let entry: Option<Entry> =
            serde_json::from_value(journal.get_mut("entry").map(Value::take).into())?;
        entry
            .iter()
            .try_for_each(|entry| entry.check(Access::Start))?;
        // Release 0.4.0 kept the entry in the record of the project's backups.
        let (label, key) = Deployment::SECRET;
        let options = ListOptions {
            labels: LabelSelector::parse(label)?,
            ..ListOptions::default()
        };
        for secret in self
            .objects
            .list(&Scope::namespaced(&SECRET, NAMESPACE), &options)
            .await?
            .items
        {
            // `backup status` reports one that is unreadable.
            if let Some(json) = secret.to::<Secret>()?.data.unwrap_or_default().get(key)
                && let Ok(found) = serde_json::from_slice::<Deployment>(&json.0)
                && found.subject == backup::Scope::project_subject(project)
            {
                found.check(Access::Start)?;
            }
        }
        Ok(())
    }

    /// Reads this manager's copy of the store, which needs no quorum.
    pub(super) async fn standby_records(&self) -> Result<StandbyRecords> {
        self.standby_objects("0")
            .await?
            .iter()
            .map(decode)
            .collect()
    }

    /// Like [`Self::transact`], and also commits the plan's changes to the standby records.
    pub(super) async fn transact_standbys<T>(
        &self,
        kinds: &[&'static ObjectKind],
        plan: impl Fn(&Cache, &mut StandbyRecords, Time) -> Result<(Vec<Action>, T)> + Send + Sync,
    ) -> Result<T> {
        let mut attempts = 1..MAX_ATTEMPTS;
        loop {
            let objects = self.standby_objects("").await?;
            let mut records = objects.iter().map(decode).collect::<Result<_>>()?;
            let (mut actions, result) =
                plan(&self.read(kinds).await?, &mut records, self.clock.now())?;
            actions.extend(
                records
                    .into_iter()
                    .filter_map(|(volume, record)| write(volume, record, &objects)),
            );
            if self.try_commit(&actions, &mut attempts).await? {
                return Ok(result);
            }
        }
    }

    /// Changes the existing records of these volumes.
    pub(super) async fn update_standbys(
        &self,
        volumes: &[String],
        change: &(dyn Fn(&mut StandbyRecord) + Sync),
    ) -> Result<()> {
        self.transact_standbys(&[], |_, records, _| {
            records
                .iter_mut()
                .filter(|(volume, _)| volumes.contains(volume))
                .for_each(|(_, record)| change(record));
            Ok((Vec::new(), ()))
        })
        .await
    }
}
