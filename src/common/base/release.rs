//! Which releases of orc work together. Nothing else compares their versions.
//!
//! A client and a daemon, and the nodes of a cluster, may be one release apart. The newer side checks that. Stored data
//! has no such limit: see [`crate::format`].

use std::fmt;

use crate::{Error, Result};

/// The version of this binary, without its commit.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The oldest release that this one works with.
const PREVIOUS: Release = Release(0, 4);

/// A major and a minor version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release(pub u32, pub u32);

impl Release {
    /// Reads `0.4.0+1a2b3c4d`, also after a prefix such as `orc/`. `None` for a node that has not reported yet.
    fn find(text: &str) -> Option<Self> {
        let mut numbers = text
            .trim_start_matches(|c: char| !c.is_ascii_digit())
            .split('.');
        Some(Self(
            numbers.next()?.parse().ok()?,
            numbers.next()?.parse().ok()?,
        ))
    }

    fn is_newer_than(self, version: &str) -> bool {
        Self::find(version).is_some_and(|other| other < self)
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.0", self.0, self.1)
    }
}

/// Fails if a daemon is too old for this client.
pub fn check_daemon(version: &str) -> Result<()> {
    match Release::find(version) {
        Some(daemon) if daemon < PREVIOUS => Err(Error::unsupported(format!(
            "the daemon (orc {daemon}) is too old for this client (orc {VERSION}): upgrade orc on its host, and run `orc daemon restart` there; a cluster must go through {PREVIOUS} first"
        ))),
        _ => Ok(()),
    }
}

/// Fails if a client is too old for this daemon.
pub fn check_client(version: &str) -> Result<()> {
    if PREVIOUS.is_newer_than(version) {
        return Err(outdated_client());
    }
    Ok(())
}

/// The daemon's answer to a request of an older client for a route that no longer exists. `None` if the client is not
/// older. Up to 0.4.0, it sends no `version`.
pub fn removed_route(version: Option<&str>) -> Option<Error> {
    let is_older = |version| Release::find(version) < Release::find(VERSION);
    version.is_none_or(is_older).then(outdated_client)
}

/// Not `Unsupported`, which old clients take for an old daemon.
fn outdated_client() -> Error {
    Error::invalid(format!(
        "this client is too old for the daemon (orc {VERSION}): upgrade the client"
    ))
}

/// Fails if upgrading these nodes, each a name and a version, would skip a release.
pub fn check_upgrade<'n>(nodes: impl IntoIterator<Item = (&'n str, &'n str)>) -> Result<()> {
    require(&format!("a rolling upgrade to {VERSION}"), PREVIOUS, nodes)
}

/// Fails while one of the nodes, each a name and a version, predates the release that brought `feature`.
pub fn require<'n>(
    feature: &str,
    since: Release,
    nodes: impl IntoIterator<Item = (&'n str, &'n str)>,
) -> Result<()> {
    let older = nodes
        .into_iter()
        .filter(|(_, version)| since.is_newer_than(version));
    let names = Vec::from_iter(older.map(|(name, _)| name)).join(", ");
    if names.is_empty() {
        return Ok(());
    }
    Err(Error::unsupported(format!(
        "{feature} needs orc {since} on every node: first upgrade {names} to that release"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_previous_release_is_the_one_before_this() {
        let Release(major, minor) = PREVIOUS;
        let next = [Release(major, minor + 1), Release(major + 1, 0)];
        assert!(next.contains(&Release::find(VERSION).unwrap()));
    }

    #[test]
    fn each_side_names_the_one_to_upgrade() {
        for version in ["orc/0.4.2 (linux)", VERSION, "12.0.0", ""] {
            check_daemon(version).unwrap();
            check_client(version).unwrap();
        }
        let error = check_daemon("orc/0.3.0+1a2b (linux)").unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("the daemon (orc 0.3.0) is too old")
        );
        let error = check_client("0.3.0").unwrap_err();
        assert!(error.to_string().ends_with("upgrade the client"));
        let is_refused = [None, Some("0.4.0"), Some(VERSION), Some("0.10.0")]
            .map(|version| removed_route(version).is_some());
        assert_eq!(is_refused, [true, true, false, false]);
    }

    #[test]
    fn older_nodes_are_named() {
        let nodes = [
            ("a", "orc://0.3.0"),
            ("b", "0.4.0+1a"),
            ("c", ""),
            ("d", "0.10.1"),
        ];
        assert_eq!(
            require("x", Release(0, 5), nodes).unwrap_err().to_string(),
            "x needs orc 0.5.0 on every node: first upgrade a, b to that release"
        );
        assert!(
            check_upgrade(nodes)
                .unwrap_err()
                .to_string()
                .contains(" a to ")
        );
        check_upgrade(nodes.into_iter().skip(1)).unwrap();
    }
}
