//! Golden tests: each instruction's effect on the config, the plans of whole files, and the errors for
//! invalid files.
//!
//! `BLESS=1` rewrites the golden files. Review the diff afterwards.

mod bounds;
mod display;
mod errors;
mod golden;
mod instructions;
mod plans;
