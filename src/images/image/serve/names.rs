//! Maps repository names of the built-in registry to local image names. Performs no I/O.
//!
//! A repository is looked up under these names, in order:
//!
//! 1. `registry.orc.internal/<repository>`, for images pushed here. Pushes only change names under this
//!    prefix, so they cannot replace the host's own `busybox`.
//! 2. The name that `orc pull <repository>` would use: `busybox` is on Docker Hub, and `ghcr.io/a/b` is on
//!    that registry.
//!
//! A client that uses this registry as a mirror names the upstream registry (`?ns=docker.io`, as containerd
//! and orc do). Then only that exact name is looked up, including any port.

use orc_notation::reference::Reference;

use crate::serve::error::RegistryError;

/// The registry's own domain, which never exists on the internet (ICANN reserved `.internal` on 29 July
/// 2024).
pub(super) const LOCAL_DOMAIN: &str = "registry.orc.internal";

/// The local names that `repository` may refer to, each with the tag `latest`.
pub(super) fn candidates(
    repository: &str,
    mirrored: Option<&str>,
) -> Result<Vec<Reference>, RegistryError> {
    let parse = |text: String| {
        Reference::parse(&text).map_err(|error| RegistryError::name_invalid(error.to_string()))
    };
    match mirrored {
        Some(registry) if registry.contains(['/', '@']) => Err(RegistryError::name_invalid(
            "`ns` is not a valid registry name",
        )),
        Some(registry) => Ok(vec![parse(format!("{registry}/{repository}"))?]),
        None => Ok(vec![
            pushed_name(repository)?,
            parse(repository.to_owned())?,
        ]),
    }
}

/// The local name under which a push to `repository` is stored.
pub(super) fn pushed_name(repository: &str) -> Result<Reference, RegistryError> {
    Reference::parse(&format!("{LOCAL_DOMAIN}/{repository}"))
        .map_err(|error| RegistryError::name_invalid(error.to_string()))
}

/// The repository under which a local image is served, or `None` if it is reachable only with the `ns`
/// parameter.
pub(super) fn repository_name(name: &Reference) -> Option<String> {
    if name.registry() == LOCAL_DOMAIN {
        return Some(name.repository().to_owned());
    }
    let familiar = name.familiar_name();
    (!familiar.contains(':') && !familiar.starts_with('[') && familiar.to_lowercase() == familiar)
        .then_some(familiar)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(repository: &str, mirrored: Option<&str>) -> Vec<String> {
        let found = candidates(repository, mirrored).unwrap();
        found.iter().map(Reference::name).collect()
    }

    #[test]
    fn repositories_map_to_local_names() {
        assert_eq!(
            names("busybox", None),
            ["registry.orc.internal/busybox", "docker.io/library/busybox"]
        );
        assert_eq!(
            names("ghcr.io/a/b", None),
            ["registry.orc.internal/ghcr.io/a/b", "ghcr.io/a/b"]
        );
        assert_eq!(
            names("library/busybox", Some("docker.io")),
            ["docker.io/library/busybox"]
        );
        assert_eq!(names("a", Some("localhost:5001")), ["localhost:5001/a"]);
        for bad in ["", "a/b", "x@y", "a b", ":1"] {
            assert!(candidates("a", Some(bad)).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn names_are_served_as_repositories() {
        for (name, repository) in [
            ("busybox:1", Some("busybox")),
            ("example/app", Some("example/app")),
            ("ghcr.io/a/b:2", Some("ghcr.io/a/b")),
            ("registry.orc.internal/x/y", Some("x/y")),
            ("localhost:5001/a", None),
            ("[::1]:5000/a", None),
            ("Host.example/a", None),
        ] {
            let name = Reference::parse(name).unwrap();
            assert_eq!(repository_name(&name).as_deref(), repository, "{name}");
        }
    }
}
