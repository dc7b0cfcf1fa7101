//! Parses the arguments of `cp`.

use orc_base::{Error, Result};

/// The source or destination of a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// A path on the client's host.
    Local(String),
    Container {
        /// Name or ID.
        name: String,
        /// Relative to the container's root.
        path: String,
    },
    /// `-`: a tar archive read from stdin or written to stdout.
    Stdio,
}

/// Parses `CONTAINER:PATH`, `PATH` or `-`. An argument that starts with `/`, `.` or a Windows drive is a
/// local path.
pub fn parse_location(argument: &str) -> Location {
    if argument == "-" {
        return Location::Stdio;
    }
    match argument.split_once(':') {
        Some((name, path))
            if !std::path::Path::new(argument).has_root() && !name.starts_with('.') =>
        {
            Location::Container {
                name: name.into(),
                path: path.into(),
            }
        }
        _ => Location::Local(argument.into()),
    }
}

/// Checks that exactly one side of the copy is in a container.
pub fn validate(from: &Location, to: &Location) -> Result<()> {
    match (from, to) {
        (Location::Container { .. }, Location::Container { .. }) => Err(Error::unsupported(
            "copying between containers is not supported",
        )),
        (Location::Container { .. }, _) | (_, Location::Container { .. }) => Ok(()),
        _ => Err(Error::invalid("must specify at least one container source")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_container_and_local_paths() {
        let container = |name: &str, path: &str| Location::Container {
            name: name.into(),
            path: path.into(),
        };
        for (argument, expected) in [
            ("web:/etc", container("web", "/etc")),
            ("web:", container("web", "")),
            ("web:a:b", container("web", "a:b")),
            ("/a:b", Location::Local("/a:b".into())),
            ("./a:b", Location::Local("./a:b".into())),
            ("../a:b", Location::Local("../a:b".into())),
            ("a/b", Location::Local("a/b".into())),
            ("-", Location::Stdio),
        ] {
            assert_eq!(parse_location(argument), expected, "{argument}");
        }
    }
}
