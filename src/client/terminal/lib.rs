//! Terminal output for the CLI: tables, templates, colours, progress and errors.
//!
//! Data goes to stdout and everything else to stderr. This crate never talks to the daemon, and the commands
//! decide what to show. Start with [`out`] for plain output, [`format`](mod@format) for `--format`,
//! [`progress`] for progress displays, and [`views`] for the rows of each object type.
//!
//! ```ignore
//! let display = Progress::new(Mode::Auto, Ansi::Auto, "up");
//! let outcome = carry_out(&plan, &*host, &programs, &display).await;
//! display.finish();
//! out::warning("the firewall blocks 80/tcp");
//! ```

pub mod build;
mod build_frame;
mod build_plain;
mod build_state;
pub mod color;
pub mod error;
pub mod footer;
pub mod format;
mod frame;
pub mod hints;
pub mod json;
pub mod out;
pub mod outline;
pub mod prefix;
pub mod progress;
pub mod prompt;
mod repeats;
pub mod status;
pub mod table;
pub mod template;
pub mod terminal;
pub mod views;

pub use orc_base::escape;
