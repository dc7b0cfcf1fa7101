//! Limits on definitions, and on what they expand to.
//!
//! A limit on bytes is not enough: patterns, inherited dependencies and defaults multiply a small request.

use serde_json::Value;

use crate::input::Invalid;

/// For each list or map of an app or a task.
const MAX_ITEMS: usize = 5000;
pub(crate) const MAX_CONSTRAINTS: usize = 100;
pub(crate) const MAX_DEPENDENCIES: usize = 1000;
/// An app is stored in an annotation.
pub(crate) const MAX_APP_BYTES: usize = 256 << 10;
const MAX_REQUEST_VALUES: usize = 250_000;
/// A file can be the export of a whole cluster, and only the client converts it.
const MAX_FILE_VALUES: usize = 10 * MAX_REQUEST_VALUES;
/// A string counts as one more value for each of these.
const BYTES_PER_VALUE: usize = 128;

pub fn at_most(field: &str, count: usize, limit: usize) -> Result<(), Invalid> {
    if count > limit {
        return Err(Invalid::new(
            field,
            format!("has {count} items: the limit is {limit}"),
        ));
    }
    Ok(())
}

/// Checks the length of every list and map, at any depth.
pub fn check_lists(value: &Value) -> Result<(), Invalid> {
    match value {
        Value::Array(items) => {
            at_most("", items.len(), MAX_ITEMS)?;
            for (index, item) in items.iter().enumerate() {
                check_lists(item).map_err(|error| error.within(&format!("[{index}]")))?;
            }
        }
        Value::Object(fields) => {
            at_most("", fields.len(), MAX_ITEMS)?;
            for (name, item) in fields {
                check_lists(item).map_err(|error| error.within(name))?;
            }
        }
        _ => {}
    }
    Ok(())
}

/// Counts the JSON values that one request or file expands to.
pub struct Budget {
    limit: usize,
    spent: usize,
}

impl Budget {
    pub fn for_request() -> Self {
        Self {
            limit: MAX_REQUEST_VALUES,
            spent: 0,
        }
    }

    pub(crate) fn for_file() -> Self {
        Self {
            limit: MAX_FILE_VALUES,
            spent: 0,
        }
    }

    /// After one failure, every call fails.
    pub fn spend(&mut self, values: usize) -> Result<(), Invalid> {
        self.spent = self.spent.saturating_add(values);
        if self.spent > self.limit {
            let message = format!(
                "the definitions expand to more than {} values: send fewer or smaller ones at a time",
                self.limit
            );
            return Err(Invalid::new("", message));
        }
        Ok(())
    }

    pub fn spend_on(&mut self, value: &Value) -> Result<(), Invalid> {
        self.spend(weight(value))
    }
}

pub(crate) fn text_weight(text: &str) -> usize {
    1 + text.len() / BYTES_PER_VALUE
}

fn weight(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(weight).sum::<usize>(),
        Value::Object(fields) => 1 + fields.values().map(weight).sum::<usize>(),
        Value::String(text) => text_weight(text),
        _ => 1,
    }
}
