//! Keeps some fields of a JSON document while it is parsed. A list of 10,000 pods shrinks to a fraction.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::str::FromStr;

use orc_base::{Error, Result};
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

/// The fields to keep, such as `{"items":{"metadata":{"name":{}}}}`. `{}` keeps everything, and
/// a projection of an array applies to its items.
#[derive(Default, Deserialize)]
pub(crate) struct Projection(BTreeMap<String, Projection>);

/// Most keys are skipped, and need no copy.
#[derive(Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

impl FromStr for Projection {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        serde_json::from_str(text)
            .map_err(|error| Error::invalid(format!("invalid `fields`: {error}")))
    }
}

impl Projection {
    pub(crate) fn apply(&self, json: &str) -> Result<Value> {
        Ok(self.deserialize(&mut serde_json::Deserializer::from_str(json))?)
    }
}

impl<'de> DeserializeSeed<'de> for &Projection {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        if self.0.is_empty() {
            Value::deserialize(deserializer)
        } else {
            deserializer.deserialize_any(self)
        }
    }
}

impl<'de> Visitor<'de> for &Projection {
    type Value = Value;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    /// The `status` of a watch's error is a string, where that of an object has fields.
    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(text.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element_seed(self).transpose()).collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Value, A::Error> {
        let mut kept = Map::new();
        while let Some(Key(key)) = fields.next_key()? {
            match self.0.get(&*key) {
                Some(inner) => drop(kept.insert(key.into(), fields.next_value_seed(inner)?)),
                None => drop(fields.next_value::<IgnoredAny>()?),
            }
        }
        Ok(kept.into())
    }
}
