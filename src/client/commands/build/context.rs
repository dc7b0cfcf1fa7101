//! Resolves the context and Dockerfile arguments of a build. Nothing is sent to the daemon here.
//!
//! A directory is only identified; `upload` uploads it if the daemon cannot read it.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use futures_util::{StreamExt, stream};
use orc_base::{Context, Error, Kind, Result, fs, os};
use orc_host::image::build::{ContextSource, DockerfileSource};
use orc_host::stream::{Bytes, Stream};
use orc_notation::flags::mount::absolute;
use orc_notation::git::is_remote_context;
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::archive;

/// Maximum size of a Dockerfile or ignore file that is sent in the request.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// One tar block is read to distinguish an archive from a Dockerfile.
const TAR_BLOCK_BYTES: usize = 512;
/// Maximum number of file names suggested for a missing Dockerfile.
const MAX_SUGGESTIONS: usize = 4;

/// The resolved context and Dockerfile of a build.
pub struct BuildInput {
    pub context: ContextSource,
    pub dockerfile: DockerfileSource,
    /// The context archive to send with the request.
    pub archive: Option<Stream<Bytes>>,
}

/// Resolves the context argument and the value of `-f`. `input` is stdin.
pub async fn resolve(
    context: &str,
    file: Option<&str>,
    directory: &Path,
    input: impl AsyncRead + Send + Unpin + 'static,
) -> Result<BuildInput> {
    if context == "-" {
        return from_stdin(file, input).await;
    }
    let dockerfile = match file {
        Some("-") => Some(inline_dockerfile(
            "Dockerfile",
            &read_dockerfile(input).await?,
        )?),
        _ => None,
    };
    if is_remote_context(context) {
        let path = file.map_or_else(DockerfileSource::default, |file| {
            DockerfileSource::Path(file.into())
        });
        return Ok(BuildInput {
            context: ContextSource::Remote(context.into()),
            dockerfile: dockerfile.unwrap_or(path),
            archive: None,
        });
    }
    let root = canonical_directory(&absolute(context, directory))?;
    let dockerfile = match (dockerfile, file) {
        (Some(text), _) => text,
        (None, Some(file)) => explicit_dockerfile(&root, file, directory)?,
        (None, None) => default_dockerfile(&root)?,
    };
    Ok(BuildInput {
        context: directory_source(root)?,
        dockerfile,
        archive: None,
    })
}

/// Records the directory's device and inode, so that the daemon can verify that it sees the same directory.
fn directory_source(path: PathBuf) -> Result<ContextSource> {
    let metadata = path
        .metadata()
        .context(|| format!("stat {}", path.display()))?;
    Ok(ContextSource::Directory {
        identity: os::file_id(&metadata),
        path,
    })
}

/// Canonicalizes `path` and checks that it is a directory.
fn canonical_directory(path: &Path) -> Result<PathBuf> {
    let shown = path.display();
    let real = os::canonicalize(path).map_err(|error| match error.kind() {
        ErrorKind::NotFound => Error::not_found(format!("build context {shown} does not exist")),
        _ => Error::from(error).within(format!("open build context {shown}")),
    })?;
    match real.is_dir() {
        true => Ok(real),
        false => Err(Error::invalid(format!(
            "build context {shown} is not a directory: specify a directory, or - to read an archive from standard input"
        ))),
    }
}

/// Reads stdin, which is either an archive or a Dockerfile without a context.
async fn from_stdin(
    file: Option<&str>,
    mut input: impl AsyncRead + Send + Unpin + 'static,
) -> Result<BuildInput> {
    if file == Some("-") {
        return Err(Error::invalid(
            "cannot read both the build context and the Dockerfile from standard input",
        ));
    }
    let mut prefix = vec![0; TAR_BLOCK_BYTES];
    let mut length = 0;
    while length < TAR_BLOCK_BYTES {
        let read = input.read(&mut prefix[length..]).await;
        match read.context(|| "read standard input")? {
            0 => break,
            count => length += count,
        }
    }
    prefix.truncate(length);
    if prefix.iter().all(u8::is_ascii_whitespace) {
        return Err(Error::invalid(
            "standard input is empty: expected an archive or a Dockerfile",
        ));
    }
    if is_archive(&prefix) {
        let head = stream::iter([Ok(Bytes::from(prefix))]);
        return Ok(BuildInput {
            context: ContextSource::Archive,
            dockerfile: file.map_or_else(DockerfileSource::default, |file| {
                DockerfileSource::Path(file.into())
            }),
            archive: Some(Box::pin(
                head.chain(archive::chunks(input, "standard input".into())),
            )),
        });
    }
    let mut text = prefix;
    text.extend(read_dockerfile(input).await?);
    Ok(BuildInput {
        context: ContextSource::Empty,
        dockerfile: inline_dockerfile("Dockerfile", &text)?,
        archive: None,
    })
}

/// Detects a plain or compressed tar archive from its first bytes.
fn is_archive(prefix: &[u8]) -> bool {
    const MAGIC: [&[u8]; 4] = [b"\x1f\x8b", b"BZh", b"\xfd7zXZ\0", b"\x28\xb5\x2f\xfd"];
    let tar = prefix.get(257..262).is_some_and(|magic| magic == b"ustar");
    // The end marker of an empty archive, or a pre-ustar header.
    let is_legacy_tar = prefix.len() == TAR_BLOCK_BYTES && prefix.contains(&0);
    tar || is_legacy_tar || MAGIC.iter().any(|magic| prefix.starts_with(magic))
}

/// Resolves `-f`. A Dockerfile inside the context is referenced by path; any other is sent as text.
fn explicit_dockerfile(root: &Path, file: &str, directory: &Path) -> Result<DockerfileSource> {
    let path = absolute(file, directory);
    let real = match os::canonicalize(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let candidate = root.join(file);
            let hint = match candidate.is_file() {
                true => format!(
                    ": the path is relative to the current directory; did you mean {}?",
                    candidate.display()
                ),
                false => suggestions(path.parent().unwrap_or(root)),
            };
            return Err(Error::not_found(format!(
                "Dockerfile {} not found{hint}",
                path.display()
            )));
        }
        other => other.context(|| format!("open {}", path.display()))?,
    };
    let relative_path = real.strip_prefix(root).ok().and_then(Path::to_str);
    if let Some(relative_path) = relative_path {
        return Ok(DockerfileSource::Path(os::to_slash(relative_path)));
    }
    let bytes = fs::read_limited(&real, MAX_FILE_BYTES)?;
    let DockerfileSource::Text { name, text, .. } = inline_dockerfile(file, &bytes)? else {
        return Err(Error::internal("unexpected Dockerfile source type"));
    };
    Ok(DockerfileSource::Text {
        name,
        text,
        ignore: ignore_file(&path)?,
    })
}

/// Reads the ignore file next to a Dockerfile that is outside the context.
pub(super) fn ignore_file(dockerfile: &Path) -> Result<Option<String>> {
    let mut name = dockerfile.as_os_str().to_owned();
    name.push(".dockerignore");
    match fs::read_limited(Path::new(&name), MAX_FILE_BYTES) {
        Ok(bytes) => orc_base::text::decode(&name.to_string_lossy(), &bytes).map(Some),
        Err(error) if error.kind() == Kind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn default_dockerfile(root: &Path) -> Result<DockerfileSource> {
    for name in ["Dockerfile", "dockerfile"] {
        match root.join(name).metadata() {
            Ok(found) if found.is_file() => {
                if found.len() == 0 {
                    return Err(Error::invalid(format!(
                        "Dockerfile {} is empty",
                        root.join(name).display()
                    )));
                }
                return Ok(DockerfileSource::Path(name.into()));
            }
            _ => {}
        }
    }
    Err(Error::not_found(format!(
        "no Dockerfile found in {}{}",
        root.display(),
        suggestions(root)
    )))
}

/// Lists Dockerfile-like names in `directory`, for the error message.
pub(crate) fn suggestions(directory: &Path) -> String {
    let names = fs::list(directory).unwrap_or_default();
    let mut names: Vec<String> = names
        .iter()
        .filter(|path| path.is_file())
        .filter_map(|path| path.file_name()?.to_str().map(String::from))
        .filter(|name| {
            let lower = name.to_ascii_lowercase();
            (lower.contains("dockerfile") || lower.contains("containerfile"))
                && !lower.ends_with("ignore")
        })
        .collect();
    names.sort();
    names.truncate(MAX_SUGGESTIONS);
    match names.is_empty() {
        true => String::new(),
        false => format!(": use `-f` with {}", names.join(" or ")),
    }
}

fn inline_dockerfile(name: &str, bytes: &[u8]) -> Result<DockerfileSource> {
    let text = orc_base::text::decode(name, bytes)?;
    if text.trim().is_empty() {
        return Err(Error::invalid(format!("Dockerfile {name} is empty")));
    }
    Ok(DockerfileSource::Text {
        name: name.into(),
        text,
        ignore: None,
    })
}

async fn read_dockerfile(input: impl AsyncRead + Unpin) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = input.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes).await;
    read.context(|| "read standard input")?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(Error::exhausted(format!(
            "the Dockerfile on standard input exceeds {MAX_FILE_BYTES} bytes"
        )));
    }
    Ok(bytes)
}

/// Checks that a directory context exists, and records its identity.
pub fn identify(source: ContextSource) -> Result<ContextSource> {
    match source {
        ContextSource::Directory { path, .. } => directory_source(canonical_directory(&path)?),
        other => Ok(other),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    fn text(source: &DockerfileSource) -> &str {
        match source {
            DockerfileSource::Text { text, .. } => text,
            other => panic!("expected an inline Dockerfile, got {other:?}"),
        }
    }

    async fn resolve_in(
        directory: &Path,
        context: &str,
        file: Option<&str>,
        input: &'static [u8],
    ) -> std::result::Result<BuildInput, String> {
        resolve(context, file, directory, input)
            .await
            .map_err(|error| error.to_string())
    }

    fn error(resolved: std::result::Result<BuildInput, String>) -> String {
        resolved.map(|_| ()).unwrap_err()
    }

    #[tokio::test]
    async fn resolves_directory_and_dockerfile() {
        let dir = tempfile::tempdir().unwrap();
        let app = dir.path().join("app");
        std::fs::create_dir(&app).unwrap();
        std::fs::write(app.join("Dockerfile.dev"), "FROM scratch").unwrap();
        std::fs::write(dir.path().join("Other"), "FROM other").unwrap();
        std::fs::write(dir.path().join("Other.dockerignore"), "*.o").unwrap();
        let cwd = dir.path();
        let missing = error(resolve_in(cwd, "app", None, b"").await);
        assert!(
            missing.ends_with("use `-f` with Dockerfile.dev"),
            "{missing}"
        );
        let relative = error(resolve_in(cwd, "app", Some("Dockerfile.dev"), b"").await);
        assert!(relative.contains("did you mean") && relative.contains("app/Dockerfile.dev"));
        let resolved = resolve_in(cwd, "app", Some("app/Dockerfile.dev"), b"")
            .await
            .unwrap();
        assert_eq!(
            resolved.dockerfile,
            DockerfileSource::Path("Dockerfile.dev".into())
        );
        let metadata = app.metadata().unwrap();
        assert_eq!(
            resolved.context,
            ContextSource::Directory {
                path: app.canonicalize().unwrap(),
                identity: Some((metadata.dev(), metadata.ino())),
            }
        );
        let resolved = resolve_in(cwd, "app", Some("Other"), b"").await.unwrap();
        assert_eq!(
            resolved.dockerfile,
            DockerfileSource::Text {
                name: "Other".into(),
                text: "FROM other".into(),
                ignore: Some("*.o".into()),
            }
        );
        let resolved = resolve_in(cwd, "app", Some("-"), b"FROM input")
            .await
            .unwrap();
        assert_eq!(text(&resolved.dockerfile), "FROM input");
        std::fs::write(app.join("Dockerfile"), "").unwrap();
        assert!(error(resolve_in(cwd, "app", None, b"").await).contains("is empty"));
        assert!(error(resolve_in(cwd, "none", None, b"").await).contains("does not exist"));
        assert!(error(resolve_in(cwd, "Other", None, b"").await).contains("not a directory"));
    }

    #[tokio::test]
    async fn standard_input_is_an_archive_or_a_dockerfile() {
        let cwd = Path::new("/");
        let resolved = resolve_in(cwd, "-", None, b"FROM scratch\n").await.unwrap();
        assert_eq!(resolved.context, ContextSource::Empty);
        assert_eq!(text(&resolved.dockerfile), "FROM scratch\n");
        for archive in [
            &b"\x1f\x8b\x08rest"[..],
            b"\x28\xb5\x2f\xfdrest",
            &[0; 1024],
        ] {
            let resolved = resolve("-", Some("sub/Dockerfile"), cwd, archive)
                .await
                .unwrap();
            assert_eq!(resolved.context, ContextSource::Archive);
            assert_eq!(
                resolved.dockerfile,
                DockerfileSource::Path("sub/Dockerfile".into())
            );
            let sent: Vec<u8> = resolved
                .archive
                .unwrap()
                .map(|chunk| chunk.unwrap())
                .collect::<Vec<_>>()
                .await
                .concat();
            assert_eq!(sent, archive);
        }
        assert!(error(resolve_in(cwd, "-", None, b" \n").await).contains("is empty"));
        assert!(error(resolve_in(cwd, "-", Some("-"), b"x").await).contains("cannot read both"));
        assert!(error(resolve_in(cwd, "-", None, b"FROM \xff").await).contains("invalid UTF-8"));
    }

    #[tokio::test]
    async fn urls_are_left_to_the_daemon() {
        let address = "https://example.com/app.git#main:sub";
        let resolved = resolve_in(Path::new("/"), address, Some("x/Dockerfile"), b"")
            .await
            .unwrap();
        assert_eq!(resolved.context, ContextSource::Remote(address.into()));
        assert_eq!(
            resolved.dockerfile,
            DockerfileSource::Path("x/Dockerfile".into())
        );
    }
}
