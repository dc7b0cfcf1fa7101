//! Answers a build's requests for the files of local contexts.
//!
//! Only the daemon knows what the steps read, because base images contribute variables and `ONBUILD` triggers.
//! Whatever it asks for, it gets nothing outside the shared directories, and nothing that their rules exclude.

use std::collections::BTreeMap;
use std::future::pending;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::{FutureExt, StreamExt, stream};
use orc_archive::pipe::blocking;
use orc_base::{Clock, Context, Error, Kind, Name, Result, os};
use orc_docker_api::storage::{MirrorUpdate, SessionEvent, Storage, TransferRequest};
use orc_dockerfile::syntax::ignore::Ignore;
use orc_host::image::build::ContextSource;
use orc_host::stream::Stream;

use crate::build::listing;
use crate::build::mirror;

const IGNORE_FILE: &str = ".dockerignore";

/// The client's end of a build session.
pub struct Session {
    name: Name,
    requests: Stream<SessionEvent>,
    sender: Sender,
}

struct Sender {
    storage: Arc<dyn Storage>,
    clock: Arc<dyn Clock>,
    /// By their name in the build spec.
    directories: BTreeMap<String, (PathBuf, Ignore)>,
}

impl Session {
    pub async fn open(storage: Arc<dyn Storage>, clock: Arc<dyn Clock>) -> Result<Self> {
        let mut requests = storage.open_build_session().await?;
        let Some(SessionEvent::Opened(name)) = requests.next().await.transpose()? else {
            return Err(Error::unavailable("the daemon closed the connection"));
        };
        let directories = BTreeMap::new();
        let sender = Sender {
            storage,
            clock,
            directories,
        };
        Ok(Self {
            name,
            requests,
            sender,
        })
    }

    pub fn name(&self) -> &Name {
        &self.name
    }

    /// Offers a directory as the main context or as the one named `context`, and returns its source for the spec.
    pub fn share(&mut self, path: &Path, context: Option<&str>, ignore: Ignore) -> ContextSource {
        let mut name = format!("/{}", os::to_slash(path).trim_start_matches('/'));
        // One directory can be several contexts, with different rules.
        name.extend(context.map(|context| format!(" ({context})")));
        self.sender
            .directories
            .insert(name.clone(), (path.to_owned(), ignore));
        ContextSource::Session(name)
    }

    /// Answers requests while the build's `events` last. A failed transfer ends them with its error.
    pub fn serve<T: Send + 'static>(self, events: Stream<T>) -> Stream<T> {
        let state = Some((events, self.first_failure().boxed()));
        Box::pin(stream::unfold(state, |state| async {
            let (mut events, mut failure) = state?;
            tokio::select! {
                // The daemon only sees that the transfer broke off.
                biased;
                error = &mut failure => Some((Err(error), None)),
                event = events.next() => Some((event?, Some((events, failure)))),
            }
        }))
    }

    async fn first_failure(self) -> Error {
        let (mut requests, sender) = (self.requests, self.sender);
        while let Some(Ok(SessionEvent::Transfer(request))) = requests.next().await {
            match sender.send(request).await {
                Ok(()) => {}
                // The build has stopped waiting for the mirror, and is about to say why.
                Err(error) if error.kind() == Kind::NotFound => break,
                Err(error) => return error,
            }
        }
        // If the build still needs the session, it fails on the daemon.
        drop(requests);
        pending().await
    }
}

impl Sender {
    async fn send(&self, request: TransferRequest) -> Result<()> {
        let TransferRequest {
            directory,
            paths,
            mirror,
            versions,
        } = request;
        let Some((path, ignore)) = self.directories.get(&directory) else {
            return Err(Error::invalid(
                "the daemon asked for a directory that is not a build context",
            ));
        };
        let (root, mut ignore, now) = (path.clone(), ignore.clone(), self.clock.now());
        let (update, tar) = {
            let listed = blocking(move || {
                // The daemon needs the rules, even if they exclude their own file.
                if paths == [IGNORE_FILE] && root.join(IGNORE_FILE).is_file() {
                    ignore = Ignore::default();
                }
                let listing = listing::list(&root, &ignore, &paths)?;
                Ok((root, listing))
            });
            let (root, listing) = listed.await.context(|| sending(path))?;
            mirror::difference(&root, &listing, now, &versions).unwrap_or_else(|| {
                // The daemon keeps no index of entries that were not announced.
                let (stale, added) = (versions.into_iter().collect(), Vec::new());
                (
                    MirrorUpdate { stale, added },
                    mirror::pack_all(&root, &listing),
                )
            })
        };
        mirror::send(&*self.storage, &mirror, update, tar)
            .await
            .context(|| sending(path))
    }
}

pub(super) fn sending(path: &Path) -> String {
    format!("send {} to the daemon", path.display())
}
