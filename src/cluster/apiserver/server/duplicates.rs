//! Finds duplicate keys in JSON. The parser would silently keep only the last value.

use std::collections::HashSet;

use orc_kube::field::Path;
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

/// Returns an error message for each duplicate key in a JSON body.
pub(super) fn find(body: &[u8]) -> Vec<String> {
    let mut duplicates = Vec::new();
    // Invalid JSON is rejected elsewhere, and other encodings are not checked.
    let _ = DuplicateFinder {
        path: Path::new(""),
        duplicates: &mut duplicates,
    }
    .deserialize(&mut serde_json::Deserializer::from_slice(body));
    duplicates
}

struct DuplicateFinder<'k> {
    path: Path,
    duplicates: &'k mut Vec<String>,
}

impl<'de> DeserializeSeed<'de> for DuplicateFinder<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

macro_rules! ignore {
    ($($visit:ident($($value:ty)?))*) => {$(
        fn $visit<E>(self $(, _: $value)?) -> Result<(), E> {
            Ok(())
        }
    )*};
}

impl<'de> Visitor<'de> for DuplicateFinder<'_> {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("JSON")
    }

    ignore!(visit_unit() visit_bool(bool) visit_i64(i64) visit_u64(u64) visit_f64(f64) visit_str(&str));

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let mut index = 0;
        while items
            .next_element_seed(DuplicateFinder {
                path: self.path.index(index),
                duplicates: self.duplicates,
            })?
            .is_some()
        {
            index += 1;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        let mut seen = HashSet::new();
        while let Some(key) = fields.next_key::<String>()? {
            let path = self.path.child(&key);
            if !seen.insert(key) && self.duplicates.len() < 50 {
                self.duplicates.push(format!("duplicate field \"{path}\""));
            }
            fields.next_value_seed(DuplicateFinder {
                path,
                duplicates: self.duplicates,
            })?;
        }
        Ok(())
    }
}
