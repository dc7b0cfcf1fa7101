//! Builds images from Dockerfiles.
//!
//! `orc-dockerfile` parses a Dockerfile and plans it as a graph of steps. This crate resolves the contexts
//! and base images, executes the graph with a build cache, and writes the resulting layers as an image.
//!
//! Start at [`builder::Builder`]. A [`request::Request`] describes one build, and the engine executes `RUN`
//! steps through [`runner::StepRunner`].
//!
//! ```ignore
//! let images = Images::open(&directory, registries, limits)?;
//! let builder = Builder::open(&directory)?;
//! let image = builder.build(&images, Request::new(spec)?, None, runner, events).await?;
//! ```

pub mod builder;
mod cache;
mod copy;
mod executor;
#[cfg(test)]
mod fake;
pub mod request;
mod rootfs;
pub mod runner;
pub mod source;
#[cfg(test)]
mod tests;
