//! The output of `<program> compose metadata`, in which a provider describes its options.

use serde::{Deserialize, Serialize};

/// A provider subcommand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verb {
    /// Create the resource, or report the existing one.
    Up,
    /// Remove the resource.
    Down,
    /// Stop the resource without removing it.
    Stop,
}

impl Verb {
    /// The subcommand name passed to the program.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Down => "down",
            Self::Stop => "stop",
        }
    }
}

/// The options that a provider accepts for each subcommand.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Metadata {
    pub description: String,
    pub up: CommandMetadata,
    pub down: CommandMetadata,
    /// `None` if the provider does not support `stop`.
    pub stop: Option<CommandMetadata>,
}

/// The options of one subcommand.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CommandMetadata {
    pub parameters: Option<Vec<Parameter>>,
}

/// One option of a subcommand.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Parameter {
    /// The option name without the leading `--`.
    pub name: String,
    pub required: bool,
}

impl Metadata {
    /// Returns `None` if the output is not valid metadata, as with a program that does not support the
    /// command.
    pub fn parse(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    /// Returns the options of a verb. `None` means that the verb is unsupported; `Some(None)` means that the
    /// provider declares no options and so accepts any.
    pub(crate) fn parameters(&self, verb: Verb) -> Option<Option<&[Parameter]>> {
        let command = match verb {
            Verb::Up => &self.up,
            Verb::Down => &self.down,
            Verb::Stop => self.stop.as_ref()?,
        };
        let is_empty = self.description.is_empty()
            && self.up.parameters.is_none()
            && self.down.parameters.is_none();
        Some(match is_empty {
            true => None,
            false => Some(command.parameters.as_deref().unwrap_or_default()),
        })
    }
}
