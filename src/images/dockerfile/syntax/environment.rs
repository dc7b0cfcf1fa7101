//! An insertion-ordered map of variables.
//!
//! `ENV` and `ARG` fill it, and variable expansion reads it.

use std::collections::HashMap;

/// The limit on the number of variables. Far more than any real Dockerfile sets.
pub const MAX_VARIABLES: usize = 4096;

/// An ordered environment with unique names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Environment {
    entries: Vec<(String, String)>,
    indices: HashMap<String, usize>,
    bytes: usize,
}

impl Environment {
    /// Parses `NAME=value` entries. A name without `=` gets an empty value.
    pub fn from_lines<'a>(lines: impl IntoIterator<Item = &'a String>) -> Self {
        let mut environment = Self::default();
        for line in lines {
            let (name, value) = line.split_once('=').unwrap_or((line, ""));
            environment.set(name, value);
        }
        environment
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        let index = self.indices.get(name)?;
        Some(&self.entries[*index].1)
    }

    /// Sets a variable, keeping its position if it already exists.
    pub fn set(&mut self, name: &str, value: &str) {
        match self.indices.get(name) {
            Some(index) => {
                let old = &mut self.entries[*index].1;
                self.bytes = self.bytes - old.len() + value.len();
                value.clone_into(old);
            }
            None => {
                self.indices.insert(name.into(), self.entries.len());
                self.entries.push((name.into(), value.into()));
                self.bytes += name.len() + value.len() + 2;
            }
        }
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.entries.iter().map(|(name, _)| name.as_str())
    }

    pub fn count(&self) -> usize {
        self.entries.len()
    }

    /// The variables as `NAME=value` entries.
    pub fn entries(&self) -> Vec<String> {
        let line = |(name, value): &(String, String)| format!("{name}={value}");
        self.entries.iter().map(line).collect()
    }

    /// The number of bytes that execve(2) would copy.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}
