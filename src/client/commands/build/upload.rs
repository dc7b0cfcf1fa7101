//! Moves a build's local directories between the client and the daemon.
//!
//! The daemon reads a directory in place when it sees the same one as the client. Otherwise (another
//! mount namespace, FUSE, NFS with root_squash) the client uploads it, or what has changed in it.
//! A local cache export is always downloaded and written by the client, so that its files belong to the user.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt};
use orc_archive::local::{self, NamedPath};
use orc_archive::pipe::blocking;
use orc_base::clock::{Clock, SystemClock};
use orc_base::{Context, Error, Kind, Name, Result, fs, os, text};
use orc_docker_api::Client;
use orc_docker_api::storage::{StagingDirectory, Storage};
use orc_dockerfile::MAX_DOCKERFILE_BYTES;
use orc_dockerfile::syntax::ignore::{self, Ignore};
use orc_host::image::build::{
    BuildEvent, BuildRequest, BuildSpec, ContextSource, DockerfileSource,
};
use orc_host::stream::Stream;

use crate::build::context::suggestions;
use crate::build::mirror::{self, ContextEntry};
use crate::build::output::unpack;

/// Runs a build. Installed with [`Client::with_build_hook`], so it covers Compose and stacks too.
pub fn build(
    client: Client,
    mut request: BuildRequest,
) -> BoxFuture<'static, Result<Stream<BuildEvent>>> {
    Box::pin(async move {
        let mut transfer = Transfer {
            client,
            leases: Vec::new(),
            exports: Vec::new(),
        };
        // The daemon's age is checked only after a failure, which saves a round trip.
        let mut spec = request.spec.clone();
        match transfer.prepare(&mut spec).await {
            Ok(()) => request.spec = spec,
            Err(error) if !lacks_staging(&transfer.client).await => return Err(error),
            Err(_) if transfer.client.is_remote() => attach_context(&mut request)?,
            Err(_) => {}
        }
        let events = transfer.client.send_build(request).await?;
        Ok(transfer.export_when_built(events))
    })
}

/// A daemon of release 0.1.0 has no staging directories, and uses all paths in place.
async fn lacks_staging(client: &Client) -> bool {
    let probe = client.directory_identity(Path::new("/")).await;
    probe.is_err_and(|error| error.kind() == Kind::Unsupported)
}

/// Sends the main context as the request's archive.
fn attach_context(request: &mut BuildRequest) -> Result<()> {
    if let ContextSource::Directory { path, .. } = &request.spec.context {
        let ignore = read_ignore(path, Some(&mut request.spec.dockerfile))?;
        let entries = included_entries(path, &ignore)?.into_iter();
        request.archive = Some(local::pack_files(entries.map(|entry| entry.file).collect()));
        request.spec.context = ContextSource::Archive;
    }
    Ok(())
}

struct Transfer {
    client: Client,
    /// These streams keep the staging directories alive until the build ends.
    leases: Vec<Stream<StagingDirectory>>,
    /// The staging directory and the destination of each local cache export.
    exports: Vec<(Name, PathBuf)>,
}

impl Transfer {
    /// Replaces the client's paths in `spec` with paths that are valid for the daemon.
    async fn prepare(&mut self, spec: &mut BuildSpec) -> Result<()> {
        self.prepare_context(&mut spec.context, Some(&mut spec.dockerfile))
            .await?;
        for context in spec.contexts.values_mut() {
            self.prepare_context(context, None).await?;
        }
        for cache in &mut spec.cache_from {
            if let Some((options, mut path)) = local_cache(cache) {
                self.prepare_layout(&mut path).await?;
                *cache = format!("{options},src={}", path.display());
            }
        }
        for cache in &mut spec.cache_to {
            if let Some((options, path)) = local_cache(cache) {
                let staged = self.stage(Vec::new()).await?;
                *cache = format!("{options},dest={}", staged.path.display());
                self.exports.push((staged.name, path));
            }
        }
        Ok(())
    }

    async fn prepare_context(
        &mut self,
        context: &mut ContextSource,
        dockerfile: Option<&mut DockerfileSource>,
    ) -> Result<()> {
        match context {
            ContextSource::Directory { path, identity } => {
                if needs_upload(&self.client, path).await? {
                    *path = self
                        .mirror(path, read_ignore(path, dockerfile)?)
                        .await
                        .context(|| format!("send {} to the daemon", path.display()))?;
                    *identity = None;
                }
                Ok(())
            }
            ContextSource::Layout { path, .. } => self.prepare_layout(path).await,
            _ => Ok(()),
        }
    }

    async fn prepare_layout(&mut self, path: &mut PathBuf) -> Result<()> {
        if needs_upload(&self.client, path).await? {
            *path = self.upload(path).await?;
        }
        Ok(())
    }

    /// Updates the daemon's mirror of a context, and returns its path.
    async fn mirror(&mut self, path: &Path, ignore: Ignore) -> Result<PathBuf> {
        let key = orc_notation::digest::Digest::of(
            format!("{path:?} {:?}", Vec::from_iter(ignore.patterns())).as_bytes(),
        );
        let root = path.to_owned();
        let (entries, opened) = tokio::join!(
            blocking(move || included_entries(&root, &ignore)),
            self.client.open_mirror(key.hex())
        );
        let entries = entries?;
        match opened {
            // A daemon of release 0.2.0.
            Err(error)
                if error.kind() == Kind::Unsupported && !lacks_staging(&self.client).await => {}
            lease => {
                let staged = self.hold(lease?).await?;
                if let Some((update, files)) = mirror::difference(&entries, &staged.versions) {
                    self.client
                        .update_mirror(&staged.name, update, local::pack_files(files))
                        .await?;
                    return Ok(staged.path);
                }
            }
        }
        Ok(self.stage(entries).await?.path)
    }

    async fn upload(&mut self, path: &Path) -> Result<PathBuf> {
        let staged = async {
            self.stage(included_entries(path, &Ignore::default())?)
                .await
        }
        .await;
        Ok(staged
            .context(|| format!("send {} to the daemon", path.display()))?
            .path)
    }

    async fn stage(&mut self, entries: Vec<ContextEntry>) -> Result<StagingDirectory> {
        let tar = local::pack_files(entries.into_iter().map(|entry| entry.file).collect());
        self.hold(self.client.upload(tar).await?).await
    }

    async fn hold(&mut self, mut lease: Stream<StagingDirectory>) -> Result<StagingDirectory> {
        let staged = lease.next().await;
        self.leases.push(lease);
        staged.unwrap_or_else(|| Err(Error::unavailable("the daemon closed the connection")))
    }

    fn export_when_built(self, events: Stream<BuildEvent>) -> Stream<BuildEvent> {
        let Self {
            client,
            leases,
            exports,
        } = self;
        let exports = Arc::new(exports);
        Box::pin(events.and_then(move |event| {
            let _owned_by_the_stream = &leases;
            let (client, exports) = (client.clone(), exports.clone());
            async move {
                if let BuildEvent::Built { .. } = event {
                    for (name, path) in exports.iter() {
                        let written = unpack(client.download(name).await?, path).await;
                        written.context(|| format!("export the cache to {}", path.display()))?;
                    }
                }
                Ok(event)
            }
        }))
    }
}

async fn needs_upload(client: &Client, path: &Path) -> Result<bool> {
    // The build reports a missing directory: an error for a context, a warning for a cache.
    let Some(local) = path.metadata().ok().filter(|local| local.is_dir()) else {
        return Ok(false);
    };
    if client.is_remote() {
        return Ok(true);
    }
    let daemon_identity = client.directory_identity(path).await?;
    Ok(daemon_identity.is_none() || daemon_identity != os::file_id(&local))
}

/// Splits a `type=local` cache into its other options and its directory, made absolute. The daemon
/// validates the rest.
fn local_cache(text: &str) -> Option<(String, PathBuf)> {
    let (mut options, mut path, mut local) = (Vec::new(), None, false);
    for option in text.split(',') {
        let (key, value) = option.split_once('=')?;
        local |= (key.trim(), value.trim()) == ("type", "local");
        match key.trim() {
            "src" | "dest" => path = std::path::absolute(value.trim()).ok(),
            _ => options.push(option),
        }
    }
    local.then_some((options.join(","), path?))
}

/// Reads the ignore rules of a context. They may exclude the Dockerfile and the ignore file, so both
/// are moved into the request.
fn read_ignore(context: &Path, dockerfile: Option<&mut DockerfileSource>) -> Result<Ignore> {
    let read = |names: &[String]| {
        let first = names.iter().find(|name| context.join(name).exists());
        first.map_or(Ok(String::new()), |name| {
            read_text(context, name, ignore::MAX_BYTES as u64)
        })
    };
    let Some(dockerfile) = dockerfile else {
        return Ignore::parse(&read(&[".dockerignore".into()])?);
    };
    let (name, text, rules) = match std::mem::take(dockerfile) {
        DockerfileSource::Path(name) => {
            if !context.join(&name).exists() {
                return Err(Error::not_found(format!(
                    "failed to read dockerfile: open {name}: no such file or directory{}",
                    suggestions(context)
                )));
            }
            let text = read_text(context, &name, MAX_DOCKERFILE_BYTES)?;
            let rules = read(&ignore::file_names(&name))?;
            (name, text, rules)
        }
        DockerfileSource::Session { .. } => {
            return Err(Error::invalid("a BuildKit session cannot be uploaded"));
        }
        DockerfileSource::Text { name, text, ignore } => {
            let rules = ignore.map_or_else(|| read(&ignore::file_names("Dockerfile")), Ok)?;
            (name, text, rules)
        }
    };
    let parsed = Ignore::parse(&rules);
    *dockerfile = DockerfileSource::Text {
        name,
        text,
        ignore: Some(rules),
    };
    parsed
}

fn read_text(context: &Path, name: &str, limit: u64) -> Result<String> {
    let path = os::canonicalize(context.join(name)).context(|| format!("read {name}"))?;
    // A symlink in an untrusted project must not send one of the user's own files to the daemon.
    if !path.starts_with(os::canonicalize(context)?) {
        return Err(Error::invalid(format!(
            "read {name}: it is a link to a file outside the build context: replace it with a copy"
        )));
    }
    // Opening a named pipe would block.
    if !path.is_file() {
        return Err(Error::invalid(format!("read {name}: not a regular file")));
    }
    text::decode(name, &fs::read_limited(&path, limit)?)
}

/// The entries below `root` that are not ignored, parents first. Ignored directories are not opened:
/// they often hold a database's files, which the user may not read.
fn included_entries(root: &Path, ignore: &Ignore) -> Result<Vec<ContextEntry>> {
    let (mut entries, mut pending, now) = (Vec::new(), vec![PathBuf::new()], SystemClock.now());
    while let Some(directory) = pending.pop() {
        for path in fs::list(&root.join(&directory))? {
            let archive_name = directory.join(path.file_name().unwrap_or_default());
            let (name, metadata) = (os::to_slash(&archive_name), path.symlink_metadata());
            let is_directory = metadata.as_ref().is_ok_and(|entry| entry.is_dir());
            if ignore.excludes(&name) && !(is_directory && ignore.may_contain_included(&name)) {
                continue;
            }
            let metadata = match metadata {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                other => other.context(|| format!("stat {}", path.display()))?,
            };
            if is_directory {
                pending.push(archive_name.clone());
            }
            entries.push(ContextEntry::new(
                NamedPath { path, archive_name },
                &metadata,
                now,
            ));
        }
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn follows_symlinks_only_inside_the_context() {
        let directory = tempfile::tempdir().unwrap();
        let context = directory.path().join("context");
        std::fs::create_dir(&context).unwrap();
        let private = directory.path().join("private");
        std::fs::write(&private, "secret").unwrap();
        std::fs::write(context.join("real"), "FROM scratch").unwrap();
        symlink("real", context.join("inside")).unwrap();
        symlink("../private", context.join("relative")).unwrap();
        symlink(&private, context.join("absolute")).unwrap();
        assert_eq!(read_text(&context, "inside", 99).unwrap(), "FROM scratch");
        for name in ["relative", "absolute", "../private"] {
            let error = read_text(&context, name, 99).unwrap_err();
            assert_eq!(error.kind(), Kind::Invalid, "{name}");
        }
    }
}
