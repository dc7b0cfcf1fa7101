//! The arguments of `cp`.

use orc_base::{Error, Result};

/// One of the two words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// A path on this machine.
    Local(String),
    /// A path in a container.
    Container {
        /// Name or ID.
        name: String,
        /// Relative to its root.
        path: String,
    },
    /// `-`: an archive from standard input or to standard output.
    Pipe,
}

/// Reads a word: `CONTAINER:PATH`, `PATH` or `-`. What begins with `/`, `.` or, on Windows, a drive is a path here.
pub fn location(word: &str) -> Location {
    if word == "-" {
        return Location::Pipe;
    }
    match word.split_once(':') {
        Some((name, path)) if !std::path::Path::new(word).has_root() && !name.starts_with('.') => {
            Location::Container {
                name: name.into(),
                path: path.into(),
            }
        }
        _ => Location::Local(word.into()),
    }
}

/// One end is in a container.
pub fn check(from: &Location, to: &Location) -> Result<()> {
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
    fn words_name_containers_or_paths() {
        let container = |name: &str, path: &str| Location::Container {
            name: name.into(),
            path: path.into(),
        };
        for (word, expected) in [
            ("web:/etc", container("web", "/etc")),
            ("web:", container("web", "")),
            ("web:a:b", container("web", "a:b")),
            ("/a:b", Location::Local("/a:b".into())),
            ("./a:b", Location::Local("./a:b".into())),
            ("../a:b", Location::Local("../a:b".into())),
            ("a/b", Location::Local("a/b".into())),
            ("-", Location::Pipe),
        ] {
            assert_eq!(location(word), expected, "{word}");
        }
    }
}
