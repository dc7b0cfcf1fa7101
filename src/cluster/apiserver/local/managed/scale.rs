//! Ownership through the `scale` subresource. The owners of an object's replica count own that of its Scale, which is
//! managed like any object. The outcome is carried back.

use orc_kube::{Object, Result};

use crate::local::managed::manager::FieldManager;
use crate::local::managed::view::in_version;
use crate::local::strategy::Strategy;
use crate::patch::entries::{self, Entry};
use crate::patch::fields::FieldSet;
use crate::scale::SCALE;

static STRATEGY: Strategy = Strategy {
    kind: &SCALE,
    custom: None,
};
const REPLICAS: &[&str] = &["spec", "replicas"];

impl FieldManager<'_> {
    /// The object's entries after its Scale is updated or patched.
    pub(in crate::local) async fn update_scale(
        &self,
        live: &Object,
        new: &Object,
    ) -> Result<Vec<Entry>> {
        let (old, new) = (self.scale(live)?, self.strategy.scale(new)?);
        let owners = self.for_scale().update(&old, &new, &new).await?;
        Ok(self.carry_back(live, owners))
    }

    /// The Scale after an apply, and the object's entries.
    pub(in crate::local) async fn apply_scale(
        &self,
        live: &Object,
        config: &Object,
    ) -> Result<(Object, Vec<Entry>)> {
        let (scale, owners) = self.for_scale().apply(&self.scale(live)?, config).await?;
        Ok((scale, self.carry_back(live, owners)))
    }

    fn for_scale(&self) -> Self {
        Self {
            strategy: &STRATEGY,
            ..*self
        }
    }

    /// The replica count, as the version of an entry names it.
    fn replicas(&self, live: &Object, entry: &Entry) -> FieldSet {
        let strategy = in_version(self.strategy, &entry.api_version);
        let paths = strategy
            .as_ref()
            .and_then(|strategy| strategy.scale_paths(live).ok());
        paths
            .map(|paths| FieldSet::of_field(&paths.spec_replicas))
            .unwrap_or_default()
    }

    /// The Scale, with the owners of the count.
    fn scale(&self, live: &Object) -> Result<Object> {
        let mut owners = entries::read(live);
        owners.retain(|entry| {
            !entry
                .fields
                .intersection(&self.replicas(live, entry))
                .is_empty()
        });
        for entry in &mut owners {
            (entry.api_version, entry.fields) = (SCALE.api_version(), FieldSet::of_field(REPLICAS));
        }
        let mut scale = self.strategy.scale(live)?;
        entries::write(&mut scale, owners);
        Ok(scale)
    }

    fn carry_back(&self, live: &Object, mut owners: Vec<Entry>) -> Vec<Entry> {
        owners.retain(|owner| !owner.fields.is_empty());
        let mut entries = entries::read(live);
        for entry in &mut entries {
            let on_scale = Entry {
                api_version: SCALE.api_version(),
                ..entry.clone()
            };
            let replicas = self.replicas(live, entry);
            if !entry.fields.intersection(&replicas).is_empty()
                && entries::take(&mut owners, &on_scale).is_none()
            {
                entry.fields = entry.fields.difference(&replicas);
            }
        }
        owners.retain(|owner| {
            !owner
                .fields
                .intersection(&FieldSet::of_field(REPLICAS))
                .is_empty()
        });
        // As in Kubernetes, a new owner has no time.
        for mut owner in owners {
            (owner.api_version, owner.time) = (self.strategy.kind.api_version(), String::new());
            owner.fields = self.replicas(live, &owner);
            entries.push(owner);
        }
        entries
    }
}
