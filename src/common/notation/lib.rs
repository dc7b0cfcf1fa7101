//! Parsers for the notations that the CLI, Compose files, the Docker API, builds and the cluster share.
//!
//! Each notation has one parser, which follows Docker. Callers add the flag, key or JSON member to the
//! error, and any rule that applies only to them. Nothing here performs I/O.
//!
//! ```ignore
//! let ports: crate::port::PortSpec = "127.0.0.1:8080:80/udp".parse()?;
//! let bindings = ports.bindings()?;
//!
//! let image: crate::reference::Reference = "busybox".parse()?;
//! assert_eq!(image.to_string(), "docker.io/library/busybox:latest");
//! ```

pub mod cdi;
pub mod digest;
pub mod flags;
pub mod git;
pub mod glob;
pub mod log_options;
pub mod mount;
pub mod name_filter;
pub mod port;
pub mod reference;
pub mod restart;
