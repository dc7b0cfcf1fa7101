//! The releases of Docker's programs that orc is compared with. Tools check for a minimum of these.

pub const ENGINE: &str = "28.5.2";
pub const COMPOSE: &str = "5.5.0";
pub const BUILDX: &str = "0.29.1";
/// The request header in which orc's own client sends its version.
pub(crate) const HEADER: &str = "orc-version";
const SEPARATOR: &str = "+orc.";

/// Docker's version, with orc's as semantic versioning's build metadata.
pub fn equivalent(docker: &str, orc: &str) -> String {
    format!("{docker}{SEPARATOR}{}", own(orc))
}

/// The inverse of [`equivalent`]. Any other version is returned as it is.
pub fn own(version: &str) -> &str {
    version
        .split_once(SEPARATOR)
        .map_or(version, |(_, orc)| orc)
}
