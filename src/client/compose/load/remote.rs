//! Addresses of remote Compose files, and the trait that fetches them.
//!
//! `oci://registry/name:tag` is a project pushed by `publish`. Git repositories use the syntax of
//! `docker compose` and `docker build`: `https://host/x.git#ref:path`. A [`RemoteFetcher`] provides a
//! separate directory for each version, and `remote_access.rs` restricts what its files may reference. This
//! module does no I/O.

use std::fmt;
use std::path::{Component, Path, PathBuf};

use orc_base::{Error, Result};
pub use orc_notation::git::Repository;
use orc_notation::git::{is_git_context, redact};

/// Longer addresses are rejected.
const MAX_ADDRESS_BYTES: usize = 2_048;
const OCI_SCHEME: &str = "oci://";

/// The location of a remote Compose project.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Address {
    /// A published project, by its registry reference, such as `localhost:5000/x/y:1`.
    Artifact(String),
    /// A file or directory in a git repository. Its path is relative and has no `..`.
    Repository(Repository),
}

/// A local copy of one version of an [`Address`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetched {
    /// The directory that holds only the fetched content. The path contains no symlinks.
    pub root: PathBuf,
    /// The Compose file inside `root`.
    pub file: PathBuf,
    /// A digest (`sha256:…`) or a commit ID.
    pub version: String,
}

/// Fetches remote Compose projects.
pub trait RemoteFetcher: fmt::Debug + Send + Sync {
    /// Downloads the content, or returns the cached copy of that version.
    fn fetch(&self, address: &Address) -> Result<Fetched>;
}

/// The remote source of a file, and the paths that the file may reference.
#[derive(Debug)]
pub(crate) struct Origin {
    /// The address for messages.
    pub(crate) display_name: String,
    /// The directories whose files may be referenced.
    pub(crate) roots: Vec<PathBuf>,
}

impl Origin {
    /// Whether `path` may be referenced. Its symlinks must already be resolved.
    pub(crate) fn allows(&self, path: &Path) -> bool {
        self.roots.iter().any(|root| path.starts_with(root))
    }
}

impl Address {
    /// Parses a remote address. Returns `None` if `text` is a local path.
    ///
    /// # Errors
    ///
    /// If `text` looks like an address but is malformed or unsupported.
    pub fn parse(text: &str) -> Result<Option<Self>> {
        let invalid = |reason: &str| Err(Error::invalid(format!("`{}` {reason}", redact(text))));
        if !text.contains("://") && !is_git_context(text) {
            return Ok(None);
        }
        if text.len() > MAX_ADDRESS_BYTES {
            return invalid("is too long for a URL");
        }
        if text.contains(|c: char| c.is_control() || c.is_whitespace()) {
            return invalid("contains whitespace or control characters");
        }
        if let Some(name) = text.strip_prefix(OCI_SCHEME) {
            return match name.is_empty() || name.starts_with('-') {
                true => {
                    invalid("is not a valid OCI artifact reference: use oci://REGISTRY/NAME:TAG")
                }
                false => Ok(Some(Self::Artifact(name.to_owned()))),
            };
        }
        if !is_git_context(text) {
            return invalid(
                if text.starts_with("http://") || text.starts_with("https://") {
                    "is not a Git repository URL (it must end in `.git`): download the file and use its local path"
                } else {
                    "has an unsupported scheme: use oci://, https://, http://, ssh:// or git://"
                },
            );
        }
        let repository: Repository = text.parse()?;
        let path = repository.path.as_deref().unwrap_or_default();
        let stays_inside = |part| matches!(part, Component::Normal(_) | Component::CurDir);
        if !Path::new(path).components().all(stays_inside) {
            return invalid(
                "points outside the repository: use a relative path without `..` after `#ref:`",
            );
        }
        Ok(Some(Self::Repository(repository)))
    }

    /// Formats the address without its password.
    pub fn redacted(&self) -> String {
        match self {
            Self::Artifact(name) => format!("{OCI_SCHEME}{name}"),
            Self::Repository(repository) => {
                let Repository {
                    reference, path, ..
                } = repository;
                let fragment = match (reference, path) {
                    (None, None) => String::new(),
                    (reference, None) => format!("#{}", reference.as_deref().unwrap_or_default()),
                    (reference, Some(path)) => {
                        format!("#{}:{path}", reference.as_deref().unwrap_or_default())
                    }
                };
                redact(&repository.url) + &fragment
            }
        }
    }

    /// Formats the name of a fetched file for messages.
    pub(crate) fn display_file(&self, relative: &Path) -> String {
        let base = match self {
            Self::Artifact(_) => self.redacted(),
            Self::Repository(repository) => redact(&repository.url),
        };
        format!("{base}/{}", relative.display())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn repository(text: &str) -> Repository {
        match Address::parse(text) {
            Ok(Some(Address::Repository(found))) => found,
            other => panic!("{text}: {other:?}"),
        }
    }

    #[test]
    fn local_paths_are_not_addresses() {
        for text in [
            "compose.yaml",
            "./a:b",
            "../x",
            "/a/b",
            "-",
            "C:\\x",
            "a@b",
            "dir/github.com/x",
        ] {
            assert_eq!(Address::parse(text).unwrap(), None, "{text}");
        }
    }

    #[test]
    fn parses_artifacts_and_repositories() {
        let artefact = Address::parse("oci://localhost:5000/a/b:1").unwrap();
        assert_eq!(
            artefact,
            Some(Address::Artifact("localhost:5000/a/b:1".into()))
        );
        let whole = repository("https://example.com/a/b.git");
        assert_eq!((whole.reference, whole.path), (None, None));
        let part = repository("https://example.com/a/b.git#v1:deploy/compose.yaml");
        assert_eq!(part.url, "https://example.com/a/b.git");
        assert_eq!(part.reference.as_deref(), Some("v1"));
        assert_eq!(part.path.as_deref(), Some("deploy/compose.yaml"));
        assert_eq!(
            repository("git://h/x#:sub/").path.as_deref(),
            Some("sub"),
            "an empty ref selects the default branch"
        );
        for text in ["git@example.com:a/b.git", "ssh://git@example.com/x"] {
            assert_eq!(repository(text).url, text);
        }
        let github = repository("github.com/docker/awesome-compose#:nginx");
        assert_eq!(github.url, "https://github.com/docker/awesome-compose");
    }

    #[test]
    fn rejects_option_injection_and_path_traversal() {
        for text in [
            "oci://",
            "oci://-x/y",
            "oci://a b",
            "ext::sh://x.git",
            "file:///etc/x.git",
            "https://example.com/compose.yaml",
            "https:///x.git",
            "ssh://-oProxyCommand=x/path",
            "ssh://-o@host/path",
            "https://example.com/x.git#--upload-pack=x",
            "https://example.com/x.git#a..b",
            "https://example.com/x.git#$(x)",
            "https://example.com/x.git#main:../x",
            "https://example.com/x.git#main:a/../../x",
            "https://example.com/x.git#main:/etc",
            "https://example.com/ x.git",
            &format!("https://example.com/{}.git", "x".repeat(3_000)),
        ] {
            assert!(Address::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn passwords_are_redacted() {
        let address = Address::parse("https://me:secret@example.com/x.git#main:sub")
            .unwrap()
            .unwrap();
        assert_eq!(
            address.redacted(),
            "https://xxxxx@example.com/x.git#main:sub"
        );
        assert_eq!(
            address.display_file(Path::new("sub/compose.yaml")),
            "https://xxxxx@example.com/x.git/sub/compose.yaml"
        );
        let error = Address::parse("https://me:secret@example.com/x").unwrap_err();
        assert!(!error.to_string().contains("secret"), "{error}");
    }
}
