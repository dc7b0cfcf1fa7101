//! Runs shell transcripts: commands, each followed by its expected output. `README.md` describes the format.
//!
//! No command can fail unnoticed. Bash's `ERR` trap reports failures to a [`Journal`], and [`parse()`] rejects
//! the two constructs whose failure that trap ignores.

mod journal;
mod lost_status;
mod outcome;
mod parse;
mod shell;
#[cfg(test)]
mod tests;

pub use journal::Journal;
pub use outcome::Outcome;
pub use parse::{Difference, Format, Output, Scenario, Step, parse, record, steps};
pub use shell::{Shell, replay};
