//! Keeps the values that were hidden from the page, until the user asks for one.
//!
//! The page gets `<hidden:NUMBER>` instead. Equal values have equal numbers, so the difference between two revisions
//! shows which have changed. A number is never reused, and says nothing about its value.

use std::collections::HashMap;

use orc_base::{Error, Result};
use parking_lot::Mutex;

/// Beyond this, all values are forgotten. A page reads its document again within seconds.
const MAX_BYTES: usize = 64 << 20;
/// What an entry takes besides its text.
const ENTRY_BYTES: usize = 64;

#[derive(Default)]
pub(crate) struct Vault(Mutex<Values>);

#[derive(Default)]
struct Values {
    numbers: HashMap<String, u64>,
    bytes: usize,
    last: u64,
}

impl Vault {
    /// Returns the text that stands for `value`.
    pub(crate) fn store(&self, value: &str) -> String {
        let values = &mut *self.0.lock();
        if !values.numbers.contains_key(value) {
            if values.bytes > MAX_BYTES {
                values.numbers.clear();
                values.bytes = 0;
            }
            values.bytes += value.len() + ENTRY_BYTES;
            values.last += 1;
            values.numbers.insert(value.to_owned(), values.last);
        }
        format!("<hidden:{}>", values.numbers[value])
    }

    pub(crate) fn reveal(&self, number: u64) -> Result<String> {
        let values = self.0.lock();
        let found = values.numbers.iter().find(|(_, own)| **own == number);
        found
            .map(|(value, _)| value.clone())
            .ok_or_else(|| Error::not_found("no such hidden value: reload the page"))
    }
}
