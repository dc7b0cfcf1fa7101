//! From a Dockerfile to an image.
//!
//! ```text
//! dockerfile/ ── text ─► instructions ─┐
//! contexts ── files ───────────────────┤
//! base images ── configs ──────────────┴─► plan (pure) ─► graph ─► executor ─► layers ─► image
//!                                                                     │
//!                                                                     └─ RUN ─► StepRunner (the engine)
//! ```
//!
//! `request` is what someone asks for, `graph` what is to be done, `runner` the seam behind which
//! programs run.
//!
//! ```ignore
//! let images = Images::open(&directory, registries, limits)?;
//! let builder = Builder::open(&directory)?;
//! let image = builder.build(&images, Request::new(spec)?, None, runner, events).await?;
//! ```

mod blobs;
pub mod builder;
mod chmod;
pub mod contexts;
mod copy;
pub mod dockerfile;
mod entry;
mod executor;
#[cfg(test)]
mod fake;
mod files;
mod fingerprint;
mod finish;
mod git;
pub mod graph;
mod input;
mod key;
mod layering;
mod layout;
mod material;
mod mounts;
mod owner;
mod place;
pub mod plan;
mod platform_events;
mod regular_file;
mod remote_cache;
pub mod request;
pub mod runner;
mod select;
mod session;
mod shared;
mod sources;
mod stack;
mod step_copy;
mod step_run;
mod stop;
mod target;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod view;
