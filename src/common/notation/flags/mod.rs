//! Parsers for the values of Docker's command-line flags. Errors name the flag.

pub mod build;
pub mod copy;
pub mod csv;
pub mod detach;
pub mod env;
pub mod filter;
pub mod gpus;
pub mod limits;
pub mod mount;
pub mod network;
pub mod port;
pub mod service;
pub mod time;
pub mod verbatim;

/// The spellings of Go's `strconv.ParseBool`.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}
