//! An object as the field managers of one API version see it.

use orc_kube::{Object, Result, kinds};
use serde_json::{Map, Value};

use crate::local::context::Cluster;
use crate::local::strategy::Strategy;
use crate::patch::fields::FieldSet;
use crate::patch::go_form;
use crate::patch::typed::{self, Difference};

#[derive(Clone)]
pub(super) struct View {
    pub(super) strategy: Strategy,
    /// Has no `managedFields`.
    pub(super) value: Value,
}

impl View {
    /// The top-level fields of an object that `is_needed` selects, in the form of its Go type.
    pub(super) fn of_part(
        strategy: &Strategy,
        object: &Object,
        is_needed: impl Fn(&str) -> bool,
    ) -> Self {
        let fields = object.as_map().iter().filter(|(name, _)| is_needed(name));
        let mut map = Map::from_iter(fields.map(|(name, value)| match value {
            Value::Object(metadata) if name == "metadata" => {
                let rest = metadata.iter().filter(|(key, _)| *key != "managedFields");
                (
                    name.clone(),
                    rest.map(|(key, value)| (key.clone(), value.clone()))
                        .collect(),
                )
            }
            _ => (name.clone(), value.clone()),
        }));
        go_form::convert(strategy.kind, &mut map);
        Self {
            strategy: strategy.clone(),
            value: map.into(),
        }
    }

    pub(super) fn of(strategy: &Strategy, object: &Object) -> Self {
        Self::of_part(strategy, object, |_| true)
    }

    pub(super) async fn convert(&self, cluster: &Cluster, to: &Strategy) -> Result<Self> {
        if to.kind == self.strategy.kind {
            return Ok(self.clone());
        }
        let mut object = Object::from_value(self.value.clone())?;
        match &to.custom {
            // Without a webhook only the name of the version changes, and nothing may be pruned on the way back.
            Some((definition, _)) if definition.conversion["strategy"] != "Webhook" => {
                object.set(&["apiVersion"], to.kind.api_version());
            }
            _ => {
                object.set(&["apiVersion"], self.strategy.kind.api_version());
                object.set(&["kind"], self.strategy.kind.kind);
                object = cluster.convert(&self.strategy, &object, to.kind).await?;
            }
        }
        Ok(Self::of(to, &object))
    }

    pub(super) fn compare(&self, new: &Self) -> Difference {
        typed::compare(&self.strategy.shape(), &self.value, &new.value)
    }

    /// All its fields, including the structs that hold them.
    pub(super) fn fields(&self) -> FieldSet {
        self.with_parents(&typed::fields(&self.strategy.shape(), &self.value))
    }

    pub(super) fn with_parents(&self, set: &FieldSet) -> FieldSet {
        typed::with_parents(&self.strategy.shape(), set)
    }

    pub(super) fn without(&self, removed: &FieldSet) -> Self {
        Self {
            strategy: self.strategy.clone(),
            value: typed::without(&self.strategy.shape(), &self.value, removed),
        }
    }
}

/// The same resource in another version. `None` if its definition no longer has that version. A built-in version
/// that orc does not serve, as in an object from another cluster, is taken for the given one.
pub(super) fn in_version(strategy: &Strategy, api_version: &str) -> Option<Strategy> {
    let Some((definition, _)) = &strategy.custom else {
        let other = kinds::by_kind(api_version, strategy.kind.kind);
        let other = other.filter(|other| other.storage() == strategy.kind.storage());
        return Some(Strategy {
            kind: other.unwrap_or(strategy.kind),
            custom: None,
        });
    };
    let version = definition.version(api_version.rsplit('/').next()?)?;
    Some(Strategy {
        kind: version.kind,
        custom: Some((definition.clone(), version.clone())),
    })
}
