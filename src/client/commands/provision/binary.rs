//! Selects the orc binary to install on a host: a given file, the running executable, or the release build
//! for the host's architecture.
//!
//! A release tarball is unpacked only after it has been verified against the release's `SHA256SUMS`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use flate2::read::GzDecoder;
use orc_base::{Context, Error, Result};
use orc_notation::digest::Digest;
use orc_registry::download::download;

const CHECKSUMS: &str = "SHA256SUMS";
const MAX_CHECKSUMS_BYTES: u64 = 1 << 20;
/// Size limit in bytes for a binary and for its tarball. A debug build must fit.
const MAX_BINARY_BYTES: u64 = 2 << 30;
const RELEASE_HINT: &str = "pass the directory or URL of a release with `--release`";

/// An orc binary to install. It is held in memory because upgrading the local host replaces the file.
#[derive(Debug, Clone)]
pub(super) struct Binary {
    pub(super) bytes: Bytes,
    pub(super) digest: Digest,
}

impl Binary {
    fn new(bytes: Vec<u8>) -> Self {
        Self {
            digest: Digest::of(&bytes),
            bytes: bytes.into(),
        }
    }

    /// The ELF header's `e_machine`, as `uname -m` prints it. `None` for any other file, which only the
    /// target host can validate.
    fn architecture(&self) -> Option<&'static str> {
        match self.bytes.strip_prefix(b"\x7fELF")?.get(14..16)? {
            [62, 0] => Some("x86_64"),
            [183, 0] => Some("aarch64"),
            _ => None,
        }
    }
}

#[derive(Debug)]
enum Source {
    File(PathBuf, Binary),
    /// A directory or a URL, and the binaries taken from it so far, by architecture.
    Release(String, BTreeMap<String, Binary>),
    Missing,
}

/// Where the binary for a host comes from.
#[derive(Debug)]
pub struct Binaries(Source);

impl Binaries {
    /// Uses the first source that is set. `own_binary` is the running executable, if it contains the Linux
    /// daemon.
    pub fn open(
        release: Option<String>,
        binary: Option<PathBuf>,
        own_binary: Option<PathBuf>,
    ) -> Result<Self> {
        Ok(Self(match (release, binary.or(own_binary)) {
            (Some(release), _) => Source::Release(release, BTreeMap::new()),
            (None, Some(path)) => {
                let binary = Binary::new(read_file(&path, MAX_BINARY_BYTES)?);
                Source::File(path, binary)
            }
            (None, None) => Source::Missing,
        }))
    }

    /// The binary for a Linux host on which `uname -m` prints `architecture`.
    pub(super) async fn get(&mut self, architecture: &str) -> Result<Binary> {
        match &mut self.0 {
            Source::File(path, binary) => match binary.architecture() {
                Some(built_for) if built_for != architecture => Err(Error::invalid(format!(
                    "the host is {architecture}, but {} is for {built_for}: {RELEASE_HINT}",
                    path.display()
                ))),
                _ => Ok(binary.clone()),
            },
            Source::Release(release, binaries) => {
                if !binaries.contains_key(architecture) {
                    let binary = from_release(release, architecture).await?;
                    binaries.insert(architecture.to_owned(), binary);
                }
                Ok(binaries[architecture].clone())
            }
            Source::Missing => Err(Error::invalid(format!(
                "this orc is only a client, and cannot run a daemon: {RELEASE_HINT}"
            ))),
        }
    }
}

async fn from_release(release: &str, architecture: &str) -> Result<Binary> {
    let checksums = fetch(release, CHECKSUMS, MAX_CHECKSUMS_BYTES).await?;
    let checksums = String::from_utf8_lossy(&checksums);
    let suffix = format!("-linux-{architecture}.tar.gz");
    let is_tarball = |name: &str| {
        name.starts_with("orc-") && name.ends_with(&suffix) && !name.contains(['/', '\\'])
    };
    let lines = checksums.lines().filter_map(|line| line.split_once("  "));
    let tarballs = Vec::from_iter(lines.filter(|(_, name)| is_tarball(name)));
    let [(checksum, name)] = tarballs[..] else {
        return Err(Error::invalid(format!(
            "{CHECKSUMS} of `--release` must list one orc-VERSION{suffix}, but lists {}",
            tarballs.len()
        )));
    };
    let tarball = fetch(release, name, MAX_BINARY_BYTES).await?;
    if Digest::of(&tarball).hex() != checksum {
        return Err(Error::invalid(format!(
            "{name} does not match its checksum in {CHECKSUMS}"
        )));
    }
    unpack(&tarball).context(|| format!("unpack {name}"))
}

fn unpack(tarball: &[u8]) -> Result<Binary> {
    for entry in tar::Archive::new(GzDecoder::new(tarball)).entries()? {
        let entry = entry?;
        if entry.path_bytes().ends_with(b"/bin/orc") {
            return read(entry, MAX_BINARY_BYTES).map(Binary::new);
        }
    }
    Err(Error::invalid("it has no bin/orc"))
}

async fn fetch(release: &str, name: &str, limit: u64) -> Result<Vec<u8>> {
    if release.contains("://") {
        download(&format!("{}/{name}", release.trim_end_matches('/')), limit).await
    } else {
        read_file(&Path::new(release).join(name), limit)
    }
}

fn read_file(path: &Path, limit: u64) -> Result<Vec<u8>> {
    let bytes = || {
        if !path.metadata()?.is_file() {
            return Err(Error::invalid("not a regular file"));
        }
        read(File::open(path)?, limit)
    };
    bytes().context(|| format!("read {}", path.display()))
}

fn read(reader: impl Read, limit: u64) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if reader.take(limit + 1).read_to_end(&mut bytes)? as u64 > limit {
        return Err(Error::exhausted(format!("it exceeds {limit} bytes")));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    const ARM64: &str = "orc-1.2.3-linux-aarch64.tar.gz";

    /// Each binary contains the name of its tarball.
    fn release(tarballs: &[&str]) -> (tempfile::TempDir, Binaries) {
        let directory = tempfile::tempdir().unwrap();
        let mut checksums = String::new();
        for name in tarballs {
            let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
            for (path, text) in [("top/share/completions/orc", "#"), ("top/bin/orc", name)] {
                let mut header = tar::Header::new_gnu();
                header.set_size(text.len() as u64);
                archive
                    .append_data(&mut header, path, text.as_bytes())
                    .unwrap();
            }
            let bytes = archive.into_inner().unwrap().finish().unwrap();
            checksums += &format!("{}  {name}\n", Digest::of(&bytes).hex());
            std::fs::write(directory.path().join(name), bytes).unwrap();
        }
        std::fs::write(directory.path().join(CHECKSUMS), checksums).unwrap();
        let path = directory.path().display().to_string();
        (directory, Binaries::open(Some(path), None, None).unwrap())
    }

    async fn assert_rejected(binaries: &mut Binaries, architecture: &str, message: &str) {
        let error = binaries.get(architecture).await.unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }

    #[tokio::test]
    async fn selects_release_binary_by_architecture() {
        let x86 = "orc-1.2.3-linux-x86_64.tar.gz";
        let (_directory, mut binaries) = release(&["orc-1.2.3-macos-aarch64.tar.gz", ARM64, x86]);
        for (architecture, name) in [("aarch64", ARM64), ("x86_64", x86), ("aarch64", ARM64)] {
            assert_eq!(binaries.get(architecture).await.unwrap().bytes, name);
        }
        assert_rejected(&mut binaries, "riscv64", "riscv64.tar.gz, but lists 0").await;
    }

    #[tokio::test]
    async fn rejects_corrupt_incomplete_or_ambiguous_release() {
        let (directory, mut binaries) = release(&[ARM64]);
        let tarball = directory.path().join(ARM64);
        std::fs::write(&tarball, "corrupt").unwrap();
        assert_rejected(&mut binaries, "aarch64", "does not match its checksum").await;
        std::fs::remove_file(&tarball).unwrap();
        assert_rejected(&mut binaries, "aarch64", ARM64).await;

        let (_directory, mut binaries) = release(&[ARM64, "orc-1.2.4-linux-aarch64.tar.gz"]);
        assert_rejected(&mut binaries, "aarch64", "but lists 2").await;
    }

    #[tokio::test]
    #[cfg(target_os = "linux")]
    async fn own_binary_is_used_only_for_its_architecture() {
        let mut binaries = Binaries::open(None, None, std::env::current_exe().ok()).unwrap();
        for architecture in ["x86_64", "aarch64"] {
            if architecture == std::env::consts::ARCH {
                binaries.get(architecture).await.unwrap();
            } else {
                assert_rejected(&mut binaries, architecture, "`--release`").await;
            }
        }
    }

    #[tokio::test]
    async fn client_only_build_requires_a_release() {
        let mut binaries = Binaries::open(None, None, None).unwrap();
        assert_rejected(&mut binaries, "x86_64", "`--release`").await;
    }
}
