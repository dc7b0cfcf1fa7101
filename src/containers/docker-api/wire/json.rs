//! Emulates Go's `encoding/json` where it differs from serde.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Declares a wire struct with `PascalCase` members that is decoded as in Go: names match case-insensitively,
/// the last duplicate wins, and an absent or `null` member has its zero value.
///
/// With `..other` at the end, unknown members are kept in the field `other`. Of the `serde` attributes, only
/// `rename` affects decoding, and it must come first in its attribute.
macro_rules! wire {
    ($(#[$meta:meta])* $name:ident {
        $($(#[$($attribute:tt)*])* $member:ident: $type:ty,)*
        $(..$other:ident)?
    }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, PartialEq, Default, serde::Serialize)]
        #[serde(rename_all = "PascalCase")]
        pub(crate) struct $name {
            $($(#[$($attribute)*])* pub(crate) $member: $type,)*
            $(
                #[serde(flatten)]
                pub(crate) $other: std::collections::BTreeMap<String, serde_json::Value>,
            )?
        }

        impl crate::wire::json::Object for $name {
            fn read_member<'de, A: serde::de::MapAccess<'de>>(
                &mut self,
                name: String,
                map: &mut A,
            ) -> std::result::Result<(), A::Error> {
                #[allow(unused_imports, reason = "unused in structs whose members are all string maps")]
                use crate::wire::json::ReadMember as _;
                $(if is_member!(name, $member $([$($attribute)*])*) {
                    self.$member = crate::wire::json::Member::<$type>::read(map)?;
                    return Ok(());
                })*
                unknown_member!(name, map $(, self.$other)?);
                Ok(())
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(json: D) -> std::result::Result<Self, D::Error> {
                json.deserialize_any(crate::wire::json::ObjectVisitor(Self::default()))
            }
        }
    };
}

/// Whether `$name` is the JSON name of a field with these attributes.
macro_rules! is_member {
    ($name:ident, $field:ident) => {
        crate::wire::json::is_field(stringify!($field), &$name)
    };
    ($name:ident, $field:ident [serde(rename = $renamed:literal $($options:tt)*)] $($rest:tt)*) => {
        $name.eq_ignore_ascii_case($renamed)
    };
    ($name:ident, $field:ident [serde(flatten)] $($rest:tt)*) => {
        compile_error!("`wire!` cannot decode a flattened member: derive `Deserialize` instead")
    };
    ($name:ident, $field:ident [$($attribute:tt)*] $($rest:tt)*) => {
        is_member!($name, $field $($rest)*)
    };
}

macro_rules! unknown_member {
    ($name:ident, $map:ident) => {
        $map.next_value::<serde::de::IgnoredAny>()?
    };
    ($name:ident, $map:ident, $other:expr) => {
        $other.insert($name, $map.next_value()?)
    };
}

/// Whether `name` equals the `snake_case` identifier `field`, ignoring case and the field's underscores.
pub(crate) fn is_field(field: &str, name: &str) -> bool {
    let (mut field, mut name) = (field.as_bytes(), name.as_bytes());
    loop {
        (field, name) = match (field, name) {
            ([b'r', b'#', rest @ ..] | [b'_', rest @ ..], _) => (rest, name),
            ([a, field @ ..], [b, name @ ..]) if a.eq_ignore_ascii_case(b) => (field, name),
            _ => return field.is_empty() && name.is_empty(),
        };
    }
}

/// A struct declared with `wire!`.
pub(crate) trait Object {
    /// Reads the next value of `map` into the member `name`.
    fn read_member<'de, A: MapAccess<'de>>(
        &mut self,
        name: String,
        map: &mut A,
    ) -> Result<(), A::Error>;
}

/// Fills an [`Object`] from a JSON object or `null`.
pub(crate) struct ObjectVisitor<T>(pub(crate) T);

impl<'de, T: Object> Visitor<'de> for ObjectVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_unit<E: serde::de::Error>(self) -> Result<T, E> {
        Ok(self.0)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<T, A::Error> {
        while let Some(name) = map.next_key()? {
            self.0.read_member(name, &mut map)?;
        }
        Ok(self.0)
    }
}

/// Reads a member of type `T`. An inherent `read` takes precedence over that of [`ReadMember`].
pub(crate) struct Member<T>(PhantomData<T>);

/// Reads a value for which `null` is the zero value.
pub(crate) trait ReadMember<T: serde::de::DeserializeOwned + Default> {
    fn read<'de, A: MapAccess<'de>>(map: &mut A) -> Result<T, A::Error> {
        Ok(map.next_value::<Option<T>>()?.unwrap_or_default())
    }
}

impl<T: serde::de::DeserializeOwned + Default> ReadMember<T> for Member<T> {}

impl Member<BTreeMap<String, String>> {
    /// In labels and options, a value of `null` is the empty string.
    pub(crate) fn read<'de, A: MapAccess<'de>>(
        map: &mut A,
    ) -> Result<BTreeMap<String, String>, A::Error> {
        let entries = Member::<Ordered<String>>::read(map)?;
        Ok(entries.0.into_iter().collect())
    }
}

/// Whether `value` is its type's zero value. Implements Go's `omitempty`.
pub(crate) fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Go's `struct{}`. Serializes as `{}`, and deserializes from any value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Empty;

impl Serialize for Empty {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_map(Some(0))?.end()
    }
}

impl<'de> Deserialize<'de> for Empty {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        IgnoredAny::deserialize(deserializer).map(|_| Self)
    }
}

/// A list of strings that may also be written as a single string (Go's `strslice.StrSlice`). `null` is
/// distinct from the empty list.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub(crate) struct StrSlice(pub(crate) Option<Vec<String>>);

impl<'de> Deserialize<'de> for StrSlice {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "expected a string or a list of strings")]
        enum Either {
            One(String),
            Many(Vec<String>),
        }
        Ok(Self(Some(match Either::deserialize(deserializer)? {
            Either::One(word) => vec![word],
            Either::Many(words) => words,
        })))
    }
}

/// A JSON object that preserves the order of its members. A duplicate name replaces the earlier value.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Ordered<T>(pub(crate) Vec<(String, T)>);

impl<T> Default for Ordered<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Ordered<T> {
    pub(crate) fn get(&self, name: &str) -> Option<&T> {
        self.0
            .iter()
            .find_map(|(key, value)| (key == name).then_some(value))
    }
}

impl<T> Ordered<Vec<T>> {
    /// Collects the values of each name, in linear time. A name without a value gets an empty list.
    pub(crate) fn grouped(values: impl Iterator<Item = (String, Option<T>)>) -> Self {
        let mut index = std::collections::HashMap::new();
        let mut members = Vec::new();
        for (name, value) in values {
            let at = *index.entry(name.clone()).or_insert_with(|| {
                members.push((name, Vec::new()));
                members.len() - 1
            });
            members[at].1.extend(value);
        }
        Self(members)
    }
}

impl<T> FromIterator<(String, T)> for Ordered<T> {
    fn from_iter<I: IntoIterator<Item = (String, T)>>(members: I) -> Self {
        Self(members.into_iter().collect())
    }
}

impl<T: Serialize> Serialize for Ordered<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

impl<'de, T: Deserialize<'de> + Default> Deserialize<'de> for Ordered<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Members<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de> + Default> Visitor<'de> for Members<T> {
            type Value = Ordered<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut index = std::collections::HashMap::new();
                let mut members: Vec<(String, T)> = Vec::new();
                while let Some((name, value)) = map.next_entry::<String, Option<T>>()? {
                    let value = value.unwrap_or_default();
                    match index.get(&name) {
                        Some(&at) => {
                            let (_, old): &mut (String, T) = &mut members[at];
                            *old = value;
                        }
                        None => {
                            index.insert(name.clone(), members.len());
                            members.push((name, value));
                        }
                    }
                }
                Ok(Ordered(members))
            }
        }

        deserializer.deserialize_map(Members(PhantomData))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    wire! {
        Sample {
            words: StrSlice,
            ports: Ordered<Empty>,
            #[serde(skip_serializing_if = "is_zero")]
            size: i64,
        }
    }

    #[test]
    fn null_is_zero_and_order_is_kept() {
        let sample: Sample =
            serde_json::from_str(r#"{"Words":null,"Ports":{"b":{},"a":1,"b":null},"Size":null}"#)
                .unwrap();
        assert_eq!(sample.words, StrSlice(None));
        assert_eq!(sample.ports.0, [("b".into(), Empty), ("a".into(), Empty)]);
        assert_eq!(
            serde_json::to_string(&sample).unwrap(),
            r#"{"Words":null,"Ports":{"b":{},"a":{}}}"#
        );
        assert_eq!(
            serde_json::from_str::<Sample>("{}").unwrap(),
            Sample::default()
        );
    }

    wire! {
        Named {
            r#type: String,
            #[serde(rename = "Other", skip_serializing_if = "is_zero")]
            renamed: i64,
            string_map: BTreeMap<String, String>,
            ..other
        }
    }

    #[test]
    fn names_match_in_any_case_and_the_last_wins() {
        let text = r#"{"Type":"a","tYPE":"b","OTHER":1,"Renamed":2,"stringmap":{"K":"v","k":null},"string_map":3}"#;
        let named: Named = serde_json::from_str(text).unwrap();
        assert_eq!(
            serde_json::to_string(&named).unwrap(),
            r#"{"Type":"b","Other":1,"StringMap":{"K":"v","k":""},"Renamed":2,"string_map":3}"#
        );
    }

    #[test]
    fn str_slice_accepts_a_single_string() {
        let words = |text| serde_json::from_str::<StrSlice>(text);
        assert_eq!(words(r#""sh""#).unwrap().0.unwrap(), ["sh"]);
        assert_eq!(words("[]").unwrap().0.unwrap(), Vec::<String>::new());
        assert!(words("[1]").is_err());
    }
}
