//! Moves a build's local directories between the client and the daemon.
//!
//! The daemon reads a directory in place when it sees the same one as the client. Otherwise (another
//! mount namespace, FUSE, NFS with root_squash) the client uploads it. Of a context, it sends what the build
//! asks for in a session.
//! A local cache export is always downloaded and written by the client, so that its files belong to the user.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt};
use orc_archive::pipe::blocking;
use orc_base::clock::SystemClock;
use orc_base::{Context, Error, Name, Result, fs, os, text};
use orc_docker_api::Client;
use orc_docker_api::storage::{StagingDirectory, Storage};
use orc_dockerfile::MAX_DOCKERFILE_BYTES;
use orc_dockerfile::syntax::ignore::{self, Ignore};
use orc_host::image::build::{
    BuildEvent, BuildRequest, BuildSpec, ContextSource, DockerfileSource,
};
use orc_host::stream::Stream;

use crate::build::context::suggestions;
use crate::build::listing::{self, Listing};
use crate::build::mirror;
use crate::build::output::unpack;
use crate::build::session::{Session, sending};

/// Runs a build. Installed with [`Client::with_build_hook`], so it covers Compose and stacks too.
pub fn build(
    client: Client,
    mut request: BuildRequest,
) -> BoxFuture<'static, Result<Stream<BuildEvent>>> {
    Box::pin(async move {
        let mut transfer = Transfer {
            client,
            session: None,
            leases: Vec::new(),
            exports: Vec::new(),
        };
        leave_out_keys(&mut request.spec)?;
        transfer.prepare(&mut request.spec).await?;
        let session = transfer.session.take();
        let name = session.as_ref().map(|session| session.name().as_str());
        let mut events = transfer.client.send_build(request, name).await?;
        if let Some(session) = session {
            events = session.serve(events);
        }
        Ok(transfer.export_when_built(events))
    })
}

/// Adds the key files in the main context to the Dockerfile's ignore rules, which apply however the context gets to
/// the daemon.
fn leave_out_keys(spec: &mut BuildSpec) -> Result<()> {
    if let ContextSource::Directory { path, .. } = &spec.context
        && Ignore::default().add_files(path, &spec.key_files)?
    {
        let mut ignore = read_ignore(path, Some(&mut spec.dockerfile))?;
        ignore.add_files(path, &spec.key_files)?;
        attach_rules(&mut spec.dockerfile, &ignore);
    }
    Ok(())
}

struct Transfer {
    client: Client,
    /// Opened for the first context that the daemon cannot read.
    session: Option<Session>,
    /// These streams keep the staging directories alive until the build ends.
    leases: Vec<Stream<StagingDirectory>>,
    /// The staging directory and the destination of each local cache export.
    exports: Vec<(Name, PathBuf)>,
}

impl Transfer {
    /// Replaces the client's paths in `spec` with paths that are valid for the daemon.
    async fn prepare(&mut self, spec: &mut BuildSpec) -> Result<()> {
        self.prepare_context(&mut spec.context, None, Some(&mut spec.dockerfile), &[])
            .await?;
        for (name, context) in &mut spec.contexts {
            self.prepare_context(context, Some(name), None, &spec.key_files)
                .await?;
        }
        for cache in &mut spec.cache_from {
            if let Some((options, mut path)) = local_cache(cache) {
                self.prepare_layout(&mut path).await?;
                *cache = format!("{options},src={}", path.display());
            }
        }
        for cache in &mut spec.cache_to {
            if let Some((options, path)) = local_cache(cache) {
                let staged = self.stage(&path, &Listing::new()).await?;
                *cache = format!("{options},dest={}", staged.path.display());
                self.exports.push((staged.name, path));
            }
        }
        Ok(())
    }

    async fn prepare_context(
        &mut self,
        context: &mut ContextSource,
        name: Option<&str>,
        dockerfile: Option<&mut DockerfileSource>,
        key_files: &[PathBuf],
    ) -> Result<()> {
        match context {
            ContextSource::Directory { path, .. } => {
                // A request has no rules for a named context, so the daemon must not read one with a key in place.
                let has_keys = Ignore::default().add_files(path, key_files)?;
                if has_keys || needs_upload(&self.client, path).await? {
                    let mut ignore = read_ignore(path, dockerfile)?;
                    ignore.add_files(path, key_files)?;
                    *context = self
                        .share(path, name, ignore)
                        .await
                        .context(|| sending(path))?;
                }
                Ok(())
            }
            ContextSource::Layout { path, .. } => self.prepare_layout(path).await,
            _ => Ok(()),
        }
    }

    async fn prepare_layout(&mut self, path: &mut PathBuf) -> Result<()> {
        if needs_upload(&self.client, path).await? {
            let staged = self.stage_all(path).await;
            *path = staged.context(|| sending(path))?;
        }
        Ok(())
    }

    /// Makes a directory available to the daemon as the context `name`, or as the main one.
    async fn share(
        &mut self,
        path: &Path,
        name: Option<&str>,
        ignore: Ignore,
    ) -> Result<ContextSource> {
        let session = match self.session.take() {
            Some(session) => session,
            None => Session::open(Arc::new(self.client.clone()), Arc::new(SystemClock)).await?,
        };
        Ok(self.session.insert(session).share(path, name, ignore))
    }

    async fn stage_all(&mut self, path: &Path) -> Result<PathBuf> {
        let listing = list_all(path).await?;
        Ok(self.stage(path, &listing).await?.path)
    }

    async fn stage(&mut self, root: &Path, listing: &Listing) -> Result<StagingDirectory> {
        let tar = mirror::pack_all(root, listing);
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
            session: _,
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

/// Reads the ignore rules of a context. They may exclude the Dockerfile and its own ignore file, so both
/// are moved into the request.
pub(super) fn read_ignore(
    context: &Path,
    dockerfile: Option<&mut DockerfileSource>,
) -> Result<Ignore> {
    let read = |name: &str| {
        let text = || read_text(context, name, ignore::MAX_BYTES as u64);
        context.join(name).exists().then(text).transpose()
    };
    let shared = || Ignore::parse(&read(".dockerignore")?.unwrap_or_default());
    let Some(dockerfile) = dockerfile else {
        return shared();
    };
    let read_own = |dockerfile: &str| read(&ignore::file_names(dockerfile)[0]);
    let (name, text, ignore) = match std::mem::take(dockerfile) {
        DockerfileSource::Path(name) => {
            if !context.join(&name).exists() {
                return Err(Error::not_found(format!(
                    "failed to read dockerfile: open {name}: no such file or directory{}",
                    suggestions(context)
                )));
            }
            let text = read_text(context, &name, MAX_DOCKERFILE_BYTES)?;
            let rules = read_own(&name)?;
            (name, text, rules)
        }
        DockerfileSource::Session { .. } => {
            return Err(Error::invalid("a BuildKit session cannot be uploaded"));
        }
        DockerfileSource::Text {
            name,
            text,
            ignore: None,
        } => (name, text, read_own("Dockerfile")?),
        DockerfileSource::Text { name, text, ignore } => (name, text, ignore),
    };
    let parsed = ignore.as_deref().map_or_else(shared, Ignore::parse);
    *dockerfile = DockerfileSource::Text { name, text, ignore };
    parsed
}

/// Makes `rules` the Dockerfile's own, which replace the context's ignore file.
fn attach_rules(dockerfile: &mut DockerfileSource, rules: &Ignore) {
    if let DockerfileSource::Text { ignore, .. } = dockerfile {
        // The space keeps a pattern from becoming a comment.
        *ignore = Some(
            rules
                .patterns()
                .iter()
                .map(|line| format!(" {line}\n"))
                .collect(),
        );
    }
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

async fn list_all(root: &Path) -> Result<Listing> {
    let root = root.to_owned();
    blocking(move || listing::list(&root, &Ignore::default(), &[])).await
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
            assert_eq!(error.kind(), orc_base::Kind::Invalid, "{name}");
        }
    }
}
