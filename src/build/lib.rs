//! From a Dockerfile to an image.
//!
//! ```text
//! Dockerfile ─── text ─► instructions ─┐
//! contexts ── files ───────────────────┤
//! base images ── configs ──────────────┴─► plan (pure) ─► graph ─► executor ─► layers ─► image
//!                                                                     │
//!                                                                     └─ RUN ─► StepRunner (the engine)
//! ```
//!
//! `orc-dockerfile` parses and plans. `request` is what someone asks for, and `runner` the trait through which
//! commands run.
//!
//! ```ignore
//! let images = Images::open(&directory, registries, limits)?;
//! let builder = Builder::open(&directory)?;
//! let image = builder.build(&images, Request::new(spec)?, None, runner, events).await?;
//! ```

mod blobs;
pub mod builder;
pub mod contexts;
mod copy;
mod entry;
mod executor;
#[cfg(test)]
mod fake;
mod files;
mod fingerprint;
mod finish;
mod git;
mod input;
mod key;
mod layering;
mod layout;
mod material;
mod mounts;
mod owner;
mod place;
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
mod tests;
mod view;
