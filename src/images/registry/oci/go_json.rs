//! Reads JSON as Go's `encoding/json` does, since that is what image builders are tested against.
//!
//! Field names match in any case, `null` is an absent field or a zero element, and invalid Unicode becomes
//! U+FFFD. Types with enums or `#[serde(flatten)]` are not supported.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{
    self, Deserialize, DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor,
};
use serde_json::Error;
use serde_json::value::RawValue;

type Result<T, E = Error> = std::result::Result<T, E>;

/// How a repeated key is handled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Duplicates {
    /// As in Go: objects are merged, otherwise the last value wins.
    Merge,
    /// A repeated key is an error.
    Reject,
}

pub(crate) fn from_slice<T: DeserializeOwned>(bytes: &[u8], duplicates: Duplicates) -> Result<T> {
    let text = String::from_utf8_lossy(bytes);
    T::deserialize(Node {
        values: vec![serde_json::from_str(&text)?],
        duplicates,
    })
}

/// All values that were given for one field, element or document.
struct Node<'a> {
    values: Vec<&'a RawValue>,
    duplicates: Duplicates,
}

impl<'a> Node<'a> {
    fn last(&self) -> &'a RawValue {
        self.values.last().copied().unwrap_or(RawValue::NULL)
    }

    /// The members of all the objects, keyed by the name that `rename` returns. Members for which it returns
    /// `None` are skipped.
    fn members(&self, rename: impl Fn(String) -> Option<String>) -> Result<BTreeMap<String, Self>> {
        let duplicates = self.duplicates;
        let mut members = BTreeMap::new();
        let mut add = |key, value: &'a RawValue| {
            let Some(key) = rename(key) else {
                return Ok(());
            };
            if duplicates == Duplicates::Reject && members.contains_key(&key) {
                return Err(format!("duplicate field `{key}`"));
            }
            let values = Vec::new();
            let node = members.entry(key).or_insert(Self { values, duplicates });
            if !is_null(value) {
                node.values.push(value);
            } else if node.last().get().starts_with(['[', '{']) {
                // `null` resets a slice, map or pointer, and leaves other values alone.
                node.values.clear();
            }
            Ok(())
        };
        for object in self.values.iter().filter(|value| !is_null(value)) {
            object
                .deserialize_map(EachMember(&mut add))
                .map_err(strip_position)?;
        }
        Ok(members)
    }
}

fn is_null(value: &RawValue) -> bool {
    value.get() == "null"
}

/// Drops line and column, which count from the start of a nested value and would mislead.
#[expect(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
fn strip_position(error: Error) -> Error {
    let position = format!(" at line {} column {}", error.line(), error.column());
    Error::custom(error.to_string().trim_end_matches(&position))
}

/// Unicode case folding for the characters that fold to ASCII, which include the long s and the Kelvin sign.
fn fold_case(name: &str) -> impl Iterator<Item = char> {
    name.chars().map(|letter| match letter {
        '\u{17f}' => 's',
        '\u{212a}' => 'k',
        other => other.to_ascii_lowercase(),
    })
}

impl<'a> Deserializer<'a> for Node<'a> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        match self.last().get().as_bytes() {
            [b'"', ..] => self.deserialize_string(visitor),
            [b'[', ..] => {
                let duplicates = self.duplicates;
                let elements = Vec::<&RawValue>::deserialize(self.last())?.into_iter();
                visitor.visit_seq(SeqDeserializer::new(elements.map(|value| Self {
                    values: vec![value],
                    duplicates,
                })))
            }
            [b'{', ..] => visitor.visit_map(MapDeserializer::new(self.members(Some)?.into_iter())),
            _ => self.last().deserialize_any(visitor).map_err(strip_position),
        }
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        let mut members = self.members(|key| {
            let field = fields
                .iter()
                .find(|field| fold_case(field).eq(fold_case(&key)))?;
            Some((*field).to_owned())
        })?;
        members.retain(|_, node| !node.values.is_empty());
        visitor.visit_map(MapDeserializer::new(members.into_iter()))
    }

    fn deserialize_string<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        let text = Option::<LossyString>::deserialize(self.last()).map_err(strip_position)?;
        visitor.visit_string(text.unwrap_or_default().0)
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        if is_null(self.last()) {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    fn deserialize_ignored_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! {
        <V: Visitor<'a>>
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str bytes byte_buf unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier
    }
}

impl<'a> IntoDeserializer<'a, Error> for Node<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Calls a function with each member of an object, in order.
struct EachMember<F>(F);

impl<'a, F: FnMut(String, &'a RawValue) -> Result<(), String>> Visitor<'a> for EachMember<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: de::MapAccess<'a>>(mut self, mut map: A) -> Result<(), A::Error> {
        while let Some((LossyString(key), value)) = map.next_entry()? {
            self.0(key, value).map_err(A::Error::custom)?;
        }
        Ok(())
    }
}

/// A string that is read as bytes, because only then does serde_json accept unpaired surrogates.
#[derive(Default)]
struct LossyString(String);

impl<'a> Deserialize<'a> for LossyString {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(Self::default())
    }
}

impl Visitor<'_> for LossyString {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Self, E> {
        Ok(Self(String::from_utf8_lossy(bytes).into_owned()))
    }
}

/// For `deserialize_with`: Docker's `StrSlice`, an array of strings or a single one.
pub(crate) fn string_or_array<'a, D: Deserializer<'a>>(
    deserializer: D,
) -> Result<Option<Vec<String>>, D::Error> {
    struct Strings;

    impl<'a> Visitor<'a> for Strings {
        type Value = Vec<String>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a string or an array of strings")
        }

        fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
            Ok(vec![text.into()])
        }

        fn visit_seq<A: de::SeqAccess<'a>>(self, array: A) -> Result<Self::Value, A::Error> {
            Vec::deserialize(de::value::SeqAccessDeserializer::new(array))
        }
    }

    deserializer.deserialize_any(Strings).map(Some)
}
