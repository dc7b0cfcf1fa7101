//! Annotations whose value has a type. An unreadable value is an error, never an absent one.
//!
//! ```ignore
//! const SLOT: Key<u64> = Key::text("example.com/slot");
//! SLOT.set(&mut pod, &2);
//! assert_eq!(SLOT.get(&pod)?, Some(2));
//! ```

use std::fmt::{self, Display};
use std::str::FromStr;

use k8s_openapi::Metadata;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use orc_base::{Context, Error, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::object::Object;

/// The name of an annotation, and the encoding of its value.
pub struct Key<T> {
    pub name: &'static str,
    decode: fn(&str) -> Result<T, String>,
    encode: fn(&T) -> String,
}

impl<T: Serialize + DeserializeOwned> Key<T> {
    pub const fn json(name: &'static str) -> Self {
        Self {
            name,
            decode: |text| serde_json::from_str(text).map_err(|error| error.to_string()),
            encode: |value| serde_json::json!(value).to_string(),
        }
    }
}

impl<T: FromStr<Err: Display> + Display> Key<T> {
    /// A number, a time, an address, or `true` or `false`.
    pub const fn text(name: &'static str) -> Self {
        Self {
            name,
            decode: from_text,
            encode: T::to_string,
        }
    }
}

impl<T: FromStr<Err: Display> + Display> Key<Vec<T>> {
    /// Items that are separated by commas.
    pub const fn list(name: &'static str) -> Self {
        Self {
            name,
            decode: |text| split(text).map(from_text).collect(),
            encode: |items| Vec::from_iter(items.iter().map(T::to_string)).join(","),
        }
    }
}

impl Key<Vec<String>> {
    /// Every text is a list of strings, so this cannot fail.
    pub fn items(self, object: &impl Annotated) -> impl Iterator<Item = &str> {
        split(object.annotation_text(self.name).unwrap_or_default())
    }
}

impl<T> Key<T> {
    /// Fails with `Invalid`, and names the object and the key.
    pub fn get(&self, object: &impl Annotated) -> Result<Option<T>> {
        self.parse(object.annotation_text(self.name)).context(|| {
            match object.kind_namespace_name() {
                [kind, "", name] => format!("{kind} {name}"),
                [kind, namespace, name] => format!("{kind} {namespace}/{name}"),
            }
        })
    }

    /// Like [`Self::get`], for a value that is part of a template.
    pub fn parse(&self, text: Option<&str>) -> Result<Option<T>> {
        text.map(self.decode).transpose().map_err(|reason| {
            Error::invalid(format!(
                "annotation {self} is unreadable ({reason}): correct it with `orc kube edit`"
            ))
        })
    }

    /// Also true for an unreadable value.
    pub fn is_set(&self, object: &impl Annotated) -> bool {
        object.annotation_text(self.name).is_some()
    }

    pub fn encode(&self, value: &T) -> String {
        (self.encode)(value)
    }

    pub fn set(&self, object: &mut Object, value: &T) {
        object.set(&["metadata", "annotations", self.name], self.encode(value));
    }
}

impl<T> Display for Key<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// Lets a key be used in a map or a patch.
impl<T> From<Key<T>> for String {
    fn from(key: Key<T>) -> Self {
        key.name.to_owned()
    }
}

/// Logs an unreadable value and continues without it. Only for readers that serve other objects too, and that
/// delete no data and grant no access for lack of the value.
pub fn or_warn<T>(read: Result<Option<T>>) -> Option<T> {
    read.inspect_err(|error| tracing::warn!("{error}")).ok()?
}

fn from_text<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    T::from_str(text).map_err(|error| error.to_string())
}

fn split(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').filter(|item| !item.is_empty())
}

/// A typed or an untyped object.
pub trait Annotated {
    fn annotation_text(&self, key: &str) -> Option<&str>;
    fn kind_namespace_name(&self) -> [&str; 3];
}

impl Annotated for Object {
    fn annotation_text(&self, key: &str) -> Option<&str> {
        self.annotation(key)
    }

    fn kind_namespace_name(&self) -> [&str; 3] {
        [self.kind(), self.namespace(), self.name()]
    }
}

impl<T: Metadata<Ty = ObjectMeta>> Annotated for T {
    fn annotation_text(&self, key: &str) -> Option<&str> {
        Some(self.metadata().annotations.as_ref()?.get(key)?)
    }

    fn kind_namespace_name(&self) -> [&str; 3] {
        let ObjectMeta {
            namespace, name, ..
        } = self.metadata();
        [Some(T::KIND), namespace.as_deref(), name.as_deref()].map(Option::unwrap_or_default)
    }
}
