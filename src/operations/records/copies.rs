//! Where the documents of a project are kept: in files on a host, and in Secrets that a cluster's managers share.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use orc_base::format::Format;
use orc_base::fs::{self, Durability};
use orc_base::{Error, Name, Result};
use orc_host::stream::Stream;
use orc_swarm_api::projects;
use serde_json::Value;

use crate::daemon::Daemon;

const MAX_FILE_BYTES: u64 = 32 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Document {
    Record,
    Journal,
    /// A [value](orc_compose::record::secrets::Value) of a revision. Its name is `PROJECT.ID`.
    Secret,
}

/// Only [`crate::ProjectRecords`] interprets the JSON.
#[async_trait]
pub trait Copies: Send + Sync {
    /// `null` if there is none.
    async fn read(&self, document: Document, project: &str) -> Result<Value>;

    /// Replaces it atomically. `null` deletes it.
    async fn write(&self, document: Document, project: &str, value: Value) -> Result<()>;

    /// Locks a project until the stream is dropped. It yields `false` if it has to wait, and `true` once the lock is held.
    async fn lock(&self, project: &str, holder: &str) -> Result<Stream<bool>>;

    /// The `holder` of a lock that several daemons share.
    async fn holder(&self, _project: &str) -> Result<Option<String>> {
        Ok(None)
    }

    /// Asks the daemon that has such a lock to give it up, which ends its stream.
    async fn revoke(&self, _project: &str) -> Result<()> {
        Ok(())
    }
}

pub(crate) struct Files(pub(crate) Arc<Daemon>);

impl Document {
    /// In the data root.
    pub fn directory(self) -> &'static str {
        match self {
            Self::Record => "compose/history",
            Self::Journal => "compose/handover",
            Self::Secret => "compose/secrets",
        }
    }

    fn format(self) -> Format {
        let name = match self {
            Self::Record => "Compose history",
            Self::Journal => "Compose handover",
            Self::Secret => "Compose secret",
        };
        Format { name, version: 1 }
    }

    fn shared_name(self, project: &str) -> String {
        match self {
            Self::Record | Self::Secret => project.to_owned(),
            Self::Journal => projects::journal_name(project),
        }
    }
}

impl Files {
    fn path(&self, document: Document, project: &str) -> Result<PathBuf> {
        let name: Name = project.parse()?;
        Ok(self
            .0
            .data_root
            .join(document.directory())
            .join(format!("{name}.json")))
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| Error::internal(error.to_string()))?
}

#[async_trait]
impl Copies for Files {
    async fn read(&self, document: Document, project: &str) -> Result<Value> {
        let path = self.path(document, project)?;
        let read = blocking(move || document.format().read::<Value>(&path, MAX_FILE_BYTES));
        let mut value = read.await?.unwrap_or_default();
        value
            .as_object_mut()
            .and_then(|members| members.remove("format"));
        Ok(value)
    }

    async fn write(&self, document: Document, project: &str, value: Value) -> Result<()> {
        let path = self.path(document, project)?;
        let directory = self.0.data_root.join(document.directory());
        // A record can be rebuilt from what runs, but the others cannot.
        let is_synced = document != Document::Record;
        blocking(move || {
            fs::create_dir_all(&directory, 0o700)?;
            document.format().check_file(&path, MAX_FILE_BYTES)?;
            let durability = if is_synced {
                Durability::Synced
            } else {
                Durability::Process
            };
            if value.is_null() {
                fs::remove_file(&path)?;
            } else {
                document.format().write(&path, &value, durability)?;
            }
            // The directory and its parent may be new.
            directory
                .ancestors()
                .take(3)
                .filter(|_| is_synced)
                .try_for_each(fs::sync_directory)
        })
        .await
    }

    async fn lock(&self, project: &str, _: &str) -> Result<Stream<bool>> {
        Ok((self.0.lock_project)(&project.parse()?))
    }
}

pub(crate) struct Secrets(pub(crate) Arc<Daemon>);

#[async_trait]
impl Copies for Secrets {
    async fn read(&self, document: Document, project: &str) -> Result<Value> {
        // Every command on a manager reads the journal, also for a project on its host, which needs no quorum.
        let version = if document == Document::Journal {
            "0"
        } else {
            ""
        };
        projects::history_at(
            &*(self.0.objects)().await?,
            &document.shared_name(project),
            version,
        )
        .await
    }

    async fn write(&self, document: Document, project: &str, value: Value) -> Result<()> {
        projects::set_history(
            &*(self.0.objects)().await?,
            &document.shared_name(project),
            &value,
        )
        .await
    }

    async fn lock(&self, project: &str, holder: &str) -> Result<Stream<bool>> {
        projects::lock(
            (self.0.objects)().await?,
            self.0.clock.clone(),
            project,
            holder,
        )
        .await
    }

    async fn holder(&self, project: &str) -> Result<Option<String>> {
        projects::lock_holder(&*(self.0.objects)().await?, project).await
    }

    async fn revoke(&self, project: &str) -> Result<()> {
        projects::revoke_lock(&*(self.0.objects)().await?, project).await
    }
}
