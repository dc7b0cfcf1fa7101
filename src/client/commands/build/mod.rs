//! The client side of a build: local contexts, secrets, progress and outputs.

pub mod base_images;
pub mod context;
pub mod delegate;
pub mod flow;
pub mod inputs;
mod listing;
mod mirror;
pub mod output;
pub mod progress;
pub mod secrets;
pub mod session;
pub mod shell;
pub mod upload;
