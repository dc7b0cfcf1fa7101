//! Limits the total size of a project, so that no file can make the loader exhaust memory or time.
//!
//! Values and text are counted as they are produced: read from a file, copied by an alias or `extends`,
//! interpolated, or expanded from a range. An oversized input is therefore rejected before it grows. Real
//! projects stay far below the limits: 2,000 lines hold about 3,000 values.

use orc_base::{Error, Result};

use crate::yaml::node::{Map, Node, Value};

/// Maximum number of YAML values across all files of a project.
const MAX_VALUES: usize = 64_000;
/// Maximum total size of values, keys and variables.
const MAX_BYTES: usize = 16 << 20;

/// The amounts used so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Budget {
    values: usize,
    bytes: usize,
}

impl Budget {
    /// Counts `count` more values. Fails once the limit is exceeded.
    pub(crate) fn add_values(&mut self, count: usize) -> Result<()> {
        self.values = self.values.saturating_add(count);
        match self.values > MAX_VALUES {
            true => Err(Error::exhausted(format!(
                "project exceeds the limit of {MAX_VALUES} values"
            ))),
            false => Ok(()),
        }
    }

    /// Counts `count` more bytes of text. Fails once the limit is exceeded.
    pub(crate) fn add_bytes(&mut self, count: usize) -> Result<()> {
        self.bytes = self.bytes.saturating_add(count);
        match self.bytes > MAX_BYTES {
            true => Err(Error::exhausted(format!(
                "project exceeds the limit of {} MiB of text",
                MAX_BYTES >> 20
            ))),
            false => Ok(()),
        }
    }

    /// Counts the difference between `before` and `after` again, for a copy of that content.
    pub(crate) fn add_repeated(&mut self, before: Self, after: Self) -> Result<()> {
        self.add_values(after.values - before.values)?;
        self.add_bytes(after.bytes - before.bytes)
    }

    /// Counts all values and text of a copied tree.
    pub(crate) fn add_tree(&mut self, node: &Node) -> Result<()> {
        self.add_values(1)?;
        match &node.value {
            Value::Text(text) => self.add_bytes(text.len()),
            Value::List(items) => items.iter().try_for_each(|item| self.add_tree(item)),
            Value::Map(map) => self.add_map(map),
            Value::Null | Value::Bool(_) | Value::Int(_) | Value::Float(_) => Ok(()),
        }
    }

    fn add_map(&mut self, map: &Map) -> Result<()> {
        map.iter().try_for_each(|(key, entry)| {
            self.add_bytes(key.len())?;
            self.add_tree(&entry.node)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::yaml::node::Span;

    #[test]
    fn counts_values_and_text() {
        let mut budget = Budget::default();
        assert!(budget.add_values(MAX_VALUES).is_ok());
        assert!(budget.add_values(1).is_err());
        assert!(
            budget.add_values(usize::MAX).is_err(),
            "the count must not overflow"
        );
        let mut budget = Budget::default();
        assert!(budget.add_bytes(MAX_BYTES).is_ok());
        let error = budget.add_bytes(1).unwrap_err();
        assert_eq!(error.kind(), orc_base::Kind::Exhausted);
    }

    #[test]
    fn copied_tree_counts_at_full_size() {
        let span = Span::default();
        let mut map = Map::default();
        map.set("key", Node::new("text", &span));
        map.set("list", Node::new(vec![Node::new(true, &span)], &span));
        let mut budget = Budget::default();
        budget.add_tree(&Node::new(map, &span)).unwrap();
        assert_eq!(
            budget,
            Budget {
                values: 4,
                bytes: 11
            }
        );
        let twice = budget;
        budget.add_repeated(Budget::default(), twice).unwrap();
        assert_eq!(
            budget,
            Budget {
                values: 8,
                bytes: 22
            }
        );
    }
}
