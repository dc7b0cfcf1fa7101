//! What an update or an apply does to an object's `managedFields`, and what an apply makes of the object.

use std::collections::BTreeMap;

use orc_base::Time;
use orc_kube::kind::Subresource;
use orc_kube::kinds::SERVICE;
use orc_kube::{Object, Result, WriteOptions, format_time};

use crate::fields::keep_form;
use crate::local::context::Cluster;
use crate::local::managed::view::{View, in_version};
use crate::local::strategy::Strategy;
use crate::patch::entries::{self, Entry, MANAGED_FIELDS};
use crate::patch::fields::FieldSet;
use crate::patch::last_applied;
use crate::patch::typed::{self, Difference};

/// The manager of what an object had before ownership was tracked.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";
/// These are defaults in orc, but Kubernetes allocates them later, so nobody owns them.
const ALLOCATED_FOR_SERVICES: [&str; 3] = ["clusterIPs", "ipFamilies", "ipFamilyPolicy"];
/// The fields of `metadata` that are never owned.
const UNOWNED_METADATA: [&str; 9] = [
    "f:creationTimestamp",
    "f:deletionGracePeriodSeconds",
    "f:deletionTimestamp",
    "f:generation",
    "f:name",
    "f:namespace",
    "f:resourceVersion",
    "f:selfLink",
    "f:uid",
];

/// Manages the fields of one write.
#[derive(Clone, Copy)]
pub(in crate::local) struct FieldManager<'m> {
    pub(in crate::local) cluster: &'m Cluster,
    pub(in crate::local) strategy: &'m Strategy,
    pub(in crate::local) options: &'m WriteOptions,
    pub(in crate::local) subresource: Option<Subresource>,
    pub(in crate::local) now: Time,
}

impl FieldManager<'_> {
    /// The entries after a write other than an apply, whose manager owns what differs from `live`. `submitted` is the
    /// request's body, and `new` what it amounts to. A new object has an empty `live`.
    pub(in crate::local) async fn update(
        &self,
        live: &Object,
        submitted: &Object,
        new: &Object,
    ) -> Result<Vec<Entry>> {
        let entries = match self.subresource {
            None => entries::read_submitted(self.strategy.kind, submitted, live),
            Some(_) => entries::read(live),
        };
        // Once cleared, they stay so until the next apply.
        if entries.is_empty() && !live.uid().is_empty() {
            return Ok(entries);
        }
        // A conversion may add defaults.
        let kind = self.strategy.kind;
        let mut new = (kind.from_storage)((kind.to_storage)(new.clone()));
        if kind == &SERVICE && self.subresource.is_none() {
            for field in ALLOCATED_FOR_SERVICES {
                if submitted.at(&["spec", field]).is_none() {
                    new.remove(&["spec", field]);
                }
            }
        }
        self.track(&self.options.manager, entries, live, &new).await
    }

    async fn track(
        &self,
        manager: &str,
        mut entries: Vec<Entry>,
        live: &Object,
        new: &Object,
    ) -> Result<Vec<Entry>> {
        let mut entry = self.entry(manager, false);
        // Most writes change only the status, but a conversion needs the whole object.
        let converts = entries
            .iter()
            .any(|other| other.api_version != entry.api_version);
        let is_needed = |name: &str| converts || live.at(&[name]) != new.at(&[name]);
        let [live, new] = [live, new].map(|object| View::of_part(self.strategy, object, is_needed));
        let difference = self.compare(&live, &new);
        self.reconcile(&mut entries);
        self.take_over(&mut entries, (&live, &new), &difference)
            .await?;
        if !difference.changed.is_empty() {
            let previous = entries::take(&mut entries, &entry).unwrap_or_default();
            entry.fields = previous.fields.union(&difference.changed);
            entries.push(entry);
        }
        entries::limit_updaters(&mut entries);
        Ok(entries)
    }

    /// The object and its entries after an apply. The object has `null` for what became empty, and no defaults.
    /// Fails with 409 if it would change a field that another manager owns, unless forced.
    pub(in crate::local) async fn apply(
        &self,
        live: &Object,
        config: &Object,
    ) -> Result<(Object, Vec<Entry>)> {
        let (shape, config) = (self.strategy.shape(), config.clone().into_value());
        let mut entries = entries::read(live);
        if entries.is_empty() {
            entries = self
                .track(BEFORE_FIRST_APPLY, entries, &Object::default(), live)
                .await?;
        }
        self.reconcile(&mut entries);
        let mut entry = self.entry(&self.options.manager, true);
        entry.fields = typed::fields(&shape, &config);
        self.restrict(&mut entry.fields);
        let previous = entries::take(&mut entries, &entry);
        let old = View::of(self.strategy, live);
        let mut new = View {
            strategy: self.strategy.clone(),
            value: typed::merge(&shape, &old.value, &config),
        };
        if let Some(previous) = &previous {
            new = self
                .prune(
                    new,
                    previous,
                    &Vec::from_iter(entries.iter().chain([&entry])),
                )
                .await?;
        }
        let difference = self.compare(&old, &new);
        let mut conflicts = self
            .take_over(&mut entries, (&old, &new), &difference)
            .await?;
        if entry.manager == last_applied::KUBECTL && !conflicts.is_empty() {
            let inherited = last_applied::unchanged_fields(&shape, &old.value);
            for conflict in &mut conflicts {
                conflict.fields = conflict.fields.difference(&inherited);
            }
            conflicts.retain(|conflict| !conflict.fields.is_empty());
        }
        if !conflicts.is_empty() && !self.options.force {
            return Err(entries::conflict(conflicts));
        }
        if new.value == old.value {
            entry.time = previous.unwrap_or_default().time;
        }
        strip_unowned(&mut entry.fields);
        entries.push(entry);
        // Another form of a pod template would start a rollout.
        let mut stored = live.clone();
        stored.remove(MANAGED_FIELDS);
        keep_form(&mut new.value, &stored.into_value(), &old.value);
        Ok((Object::from_value(new.value)?, entries))
    }

    pub(super) fn entry(&self, manager: &str, applied: bool) -> Entry {
        Entry {
            manager: if manager.is_empty() {
                "unknown"
            } else {
                manager
            }
            .to_owned(),
            applied,
            api_version: self.strategy.kind.api_version(),
            subresource: self.subresource.map_or("", Subresource::name).to_owned(),
            time: format_time(self.now),
            fields: FieldSet::default(),
        }
    }

    /// Adapts entries to a definition that has changed: a version is gone, or a field has become atomic.
    fn reconcile(&self, entries: &mut Vec<Entry>) {
        if !self.strategy.kind.custom {
            return;
        }
        entries.retain_mut(|entry| {
            let strategy = in_version(self.strategy, &entry.api_version);
            strategy
                .inspect(|strategy| typed::collapse_atomic(&strategy.shape(), &mut entry.fields))
                .is_some()
        });
    }

    /// The changes that count for ownership.
    fn compare(&self, old: &View, new: &View) -> Difference {
        let mut difference = old.compare(new);
        for set in [&mut difference.changed, &mut difference.removed] {
            self.restrict(set);
            strip_unowned(set);
        }
        difference
    }

    /// Removes the fields that a write to this subresource cannot change.
    fn restrict(&self, fields: &mut FieldSet) {
        let kind = self.strategy.kind;
        match self.subresource {
            None if kind.has_subresource(Subresource::Status) => fields.remove(&["f:status"]),
            Some(Subresource::Status) => {
                if let Some(metadata) = fields.children.get_mut("f:metadata") {
                    metadata
                        .children
                        .retain(|name, _| name == "f:annotations" && !kind.custom);
                }
                fields.children.retain(|name, set| {
                    matches!(name.as_str(), "f:status" | "f:metadata") && !set.is_empty()
                });
            }
            _ => {}
        }
    }

    /// Takes the changed and the removed fields from their owners, each in its own version. Returns the changed ones,
    /// by owner.
    async fn take_over(
        &self,
        entries: &mut [Entry],
        (old, new): (&View, &View),
        difference: &Difference,
    ) -> Result<Vec<Entry>> {
        let (mut conflicts, mut converted) = (Vec::new(), BTreeMap::new());
        let own_version = self.strategy.kind.api_version();
        for entry in entries {
            if entry.api_version != own_version
                && !converted.contains_key(&entry.api_version)
                && let Some(to) = in_version(self.strategy, &entry.api_version)
            {
                let (old, new) = (
                    old.convert(self.cluster, &to).await?,
                    new.convert(self.cluster, &to).await?,
                );
                converted.insert(entry.api_version.clone(), self.compare(&old, &new));
            }
            let Difference { changed, removed } =
                converted.get(&entry.api_version).unwrap_or(difference);
            let fields = entry.fields.intersection(changed);
            if !fields.is_empty() {
                entry.fields = entry.fields.difference(&fields);
                conflicts.push(Entry {
                    fields,
                    ..entry.clone()
                });
            }
            if !removed.is_empty() {
                entry.fields = entry.fields.difference(removed);
            }
        }
        Ok(conflicts)
    }

    /// Removes what the manager applied before and what has no owner any more. A list item or a struct goes as a
    /// whole, with the defaults in it, unless someone owns it or a field of the struct.
    async fn prune(&self, merged: View, previous: &Entry, owners: &[&Entry]) -> Result<View> {
        let mut owned = BTreeMap::<_, FieldSet>::new();
        for entry in owners {
            let is_other = entry.api_version != previous.api_version;
            let set = owned
                .entry((is_other, entry.api_version.as_str()))
                .or_default();
            *set = std::mem::take(set).union(&entry.fields);
        }
        let Some(version) = in_version(self.strategy, &previous.api_version) else {
            return Ok(merged);
        };
        let merged = merged.convert(self.cluster, &version).await?;
        let mut applied = merged.with_parents(&previous.fields);
        strip_unowned(&mut applied);
        let (mut whole, mut pruned) = (merged.clone(), merged.without(&applied));
        for ((_, api_version), owned) in owned {
            if let Some(to) = in_version(self.strategy, api_version) {
                whole = whole.convert(self.cluster, &to).await?;
                let kept = pruned.convert(self.cluster, &to).await?.fields();
                pruned = whole.without(
                    &whole
                        .fields()
                        .difference(&kept.union(&whole.with_parents(&owned))),
                );
            }
        }
        let kept = pruned.convert(self.cluster, &version).await?.fields();
        let removed = merged.fields().difference(&kept).intersection(&applied);
        merged
            .without(&removed)
            .convert(self.cluster, self.strategy)
            .await
    }
}

fn strip_unowned(set: &mut FieldSet) {
    if let Some(metadata) = set.children.get_mut("f:metadata") {
        metadata.member = false;
    }
    for name in UNOWNED_METADATA {
        set.remove(&["f:metadata", name]);
    }
    set.remove(&["f:apiVersion"]);
    set.remove(&["f:kind"]);
}
