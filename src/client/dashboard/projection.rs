//! Selects fields of a JSON document while parsing it, which shrinks a list of 10,000 pods to a fraction of
//! its size.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::str::FromStr;

use orc_base::{Error, Result};
use serde::Deserialize;
use serde::de::{
    DeserializeSeed, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor,
};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value};

/// The fields to keep, such as `{"items":{"metadata":{"name":{}}}}`. `{}` keeps everything, and
/// a projection of an array applies to its items.
#[derive(Default, Deserialize)]
pub(crate) struct Projection(BTreeMap<String, Projection>);

/// Borrows from the input, because most keys are skipped and need no copy.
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
    /// Returns the selected fields after applying `edit`. The items of a Kubernetes list are edited one at a
    /// time, because the whole list as a `Value` would take twenty times its size.
    pub(crate) fn apply(&self, json: &str, edit: &dyn Fn(&mut Value)) -> Result<String> {
        let mut json = serde_json::Deserializer::from_str(json);
        let text = if self.0.keys().eq(["items", "metadata"]) {
            List(self, edit).deserialize(&mut json)?
        } else {
            edited(self.deserialize(&mut json)?, edit)
        };
        Ok(Box::<str>::from(text).into())
    }
}

fn edited(mut value: Value, edit: &dyn Fn(&mut Value)) -> Box<RawValue> {
    edit(&mut value);
    to_raw_value(&value).expect("a JSON value always serializes")
}

/// Deserializes a Kubernetes list or its `items`.
struct List<'a>(&'a Projection, &'a dyn Fn(&mut Value));

impl<'de> DeserializeSeed<'de> for List<'_> {
    type Value = Box<RawValue>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for List<'_> {
    type Value = Box<RawValue>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let mut kept = Vec::new();
        while let Some(item) = items.next_element_seed(self.0)? {
            // `edit` knows a value by the key that it is under, so items must be objects.
            if !item.is_object() {
                return Err(A::Error::custom("an item of the list is not an object"));
            }
            kept.push(edited(item, self.1));
        }
        to_raw_value(&kept).map_err(A::Error::custom)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let (Self(Projection(wanted), edit), mut kept) = (self, BTreeMap::new());
        while let Some(Key(key)) = fields.next_key()? {
            let value = match (&*key, wanted.get(&*key)) {
                ("items", Some(inner)) => fields.next_value_seed(List(inner, edit))?,
                ("metadata", Some(inner)) => edited(fields.next_value_seed(inner)?, edit),
                _ => {
                    fields.next_value::<IgnoredAny>()?;
                    continue;
                }
            };
            kept.insert(key, value);
        }
        to_raw_value(&kept).map_err(A::Error::custom)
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
