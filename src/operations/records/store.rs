//! One record for each subject. A host's are files; a cluster's are Secrets in `kube-system`, which its managers share.

use std::marker::PhantomData;
use std::path::PathBuf;
use std::sync::Arc;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use orc_base::format::Format;
use orc_base::fs::{self, Durability};
use orc_base::{Context, Error, Kind, Result};
use orc_host::backup::{Deployment, MAX_DOCUMENT_BYTES};
use orc_kube::kinds::SECRET;
use orc_kube::{
    DeleteOptions, LabelSelector, ListOptions, Object, Reason, Scope, Target, WriteOptions,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

use crate::daemon::Daemon;

const NAMESPACE: &str = "kube-system";
const MAX_ATTEMPTS: usize = 10;

pub trait Stored: Clone + PartialEq + Serialize + DeserializeOwned {
    const FORMAT: Format;
    /// Of the names of the files and Secrets.
    const PREFIX: &str;
    /// In the data root.
    const DIRECTORY: &str;
    /// Its value is the format version.
    const LABEL: &str;
    const KEY: &str;

    fn subject(&self) -> String;
}

// Only the trait's crate can implement it for a type of `orc-host`.
impl Stored for Deployment {
    const FORMAT: Format = Format {
        name: "backup deployment",
        version: 1,
    };
    const PREFIX: &str = "backup-deployment";
    const DIRECTORY: &str = "backups/deployments";
    const LABEL: &str = Self::SECRET.0;
    const KEY: &str = Self::SECRET.1;

    fn subject(&self) -> String {
        self.subject.clone()
    }
}

pub struct Records<T> {
    pub daemon: Arc<Daemon>,
    directory: PathBuf,
    file_lock: tokio::sync::Mutex<PhantomData<T>>,
}

/// Computes a record from the stored one. `None` means that there is none.
type Change<'a, T> = &'a (dyn Fn(Option<T>) -> Option<T> + Sync);

fn name<T: Stored>(subject: &str) -> String {
    format!(
        "{}-{}",
        T::PREFIX,
        orc_base::id::hex(&Sha256::digest(subject)[..10])
    )
}

fn decode<T: Stored>(object: &Object) -> Result<T> {
    T::FORMAT.check(
        object
            .label(T::LABEL)
            .and_then(|version| version.parse().ok())
            .unwrap_or(1),
    )?;
    let json = object
        .to::<Secret>()?
        .data
        .unwrap_or_default()
        .remove(T::KEY)
        .unwrap_or_default();
    serde_json::from_slice(&json.0).context(|| format!("read Secret {NAMESPACE}/{}", object.name()))
}

/// A damaged record can be replaced, but not one of a newer format.
fn unless_damaged<T>(record: Result<Option<T>>) -> Result<Option<T>> {
    record.or_else(|error| {
        if error.kind() == Kind::Unsupported {
            Err(error)
        } else {
            Ok(None)
        }
    })
}

impl<T: Stored> Records<T> {
    pub fn new(daemon: Arc<Daemon>) -> Self {
        Self {
            directory: daemon.data_root.join(T::DIRECTORY),
            daemon,
            file_lock: tokio::sync::Mutex::default(),
        }
    }

    /// Needs no quorum. A record that cannot be read does not hide the others.
    pub async fn list(&self) -> Result<Vec<Result<T>>> {
        let files = fs::list(&self.directory)?.into_iter().filter(|path| {
            path.extension()
                .is_some_and(|extension| extension == "json")
        });
        let mut records = Vec::from_iter(
            files.filter_map(|path| T::FORMAT.read(&path, MAX_DOCUMENT_BYTES as u64).transpose()),
        );
        records.extend(self.secrets().await?.iter().map(decode));
        Ok(records)
    }

    async fn secrets(&self) -> Result<Vec<Object>> {
        if self.daemon.manager().await.is_err() {
            return Ok(Vec::new());
        }
        let options = ListOptions {
            labels: LabelSelector::parse(T::LABEL)?,
            version: "0".into(),
            ..ListOptions::default()
        };
        Ok((self.daemon.objects)()
            .await?
            .list(&Scope::namespaced(&SECRET, NAMESPACE), &options)
            .await?
            .items)
    }

    pub async fn get(&self, subject: &str) -> Result<Option<T>> {
        Ok(self
            .list()
            .await?
            .into_iter()
            .flatten()
            .find(|record| record.subject() == subject))
    }

    /// Unlike [`Self::get`], it reports a damaged record, and needs a quorum unless the host has the record.
    pub async fn read_latest(&self, subject: &str) -> Result<Option<T>> {
        let local = T::FORMAT.read(&self.path(subject), MAX_DOCUMENT_BYTES as u64)?;
        if local.is_some() || self.daemon.manager().await.is_err() {
            return Ok(local);
        }
        let target = Target::new(&SECRET, NAMESPACE, &name::<T>(subject));
        match (self.daemon.objects)().await?.get(&target, "").await {
            Err(status) if status.reason() == Reason::NotFound => Ok(None),
            found => decode(&found?).map(Some),
        }
    }

    fn path(&self, subject: &str) -> PathBuf {
        self.directory
            .join(name::<T>(subject))
            .with_extension("json")
    }

    /// Needs a quorum only if the cluster has the record.
    pub async fn remove(&self, subject: &str, on_cluster: bool) -> Result<()> {
        if on_cluster
            && !self
                .secrets()
                .await?
                .iter()
                .any(|secret| secret.name() == name::<T>(subject))
        {
            return Ok(());
        }
        self.update(subject, on_cluster, &|_| None).await
    }

    pub async fn update(
        &self,
        subject: &str,
        on_cluster: bool,
        change: Change<'_, T>,
    ) -> Result<()> {
        if !on_cluster {
            let (_guard, path) = (self.file_lock.lock().await, self.path(subject));
            let old = unless_damaged(T::FORMAT.read(&path, MAX_DOCUMENT_BYTES as u64))?;
            return match change(old.clone()) {
                None => fs::remove_file(&path),
                new if new == old => Ok(()),
                Some(record) => fs::create_dir_all(&self.directory, 0o700)
                    .and_then(|()| T::FORMAT.write(&path, &record, Durability::Synced)),
            };
        }
        let mut attempts = 1..MAX_ATTEMPTS;
        loop {
            match self.update_secret(subject, change).await {
                Err(error) if error.kind() == Kind::Conflict && attempts.next().is_some() => {}
                result => return result,
            }
        }
    }

    async fn update_secret(&self, subject: &str, change: Change<'_, T>) -> Result<()> {
        let (objects, target, options) = (
            (self.daemon.objects)().await?,
            Target::new(&SECRET, NAMESPACE, &name::<T>(subject)),
            WriteOptions::by("orc"),
        );
        let stored = match objects.get(&target, "").await {
            Err(status) if status.reason() == Reason::NotFound => None,
            found => Some(found?),
        };
        let Some(record) = change(unless_damaged(stored.as_ref().map(decode).transpose())?) else {
            if stored.is_some() {
                objects.delete(&target, &DeleteOptions::default()).await?;
            }
            return Ok(());
        };
        let mut secret = Secret {
            data: Some([(T::KEY.to_owned(), ByteString(serde_json::to_vec(&record)?))].into()),
            ..Secret::default()
        };
        (secret.metadata.name, secret.metadata.namespace) =
            (Some(name::<T>(subject)), Some(NAMESPACE.into()));
        secret.metadata.labels = Some([(T::LABEL.into(), T::FORMAT.version.to_string())].into());
        secret.metadata.resource_version = stored
            .as_ref()
            .map(|object| object.resource_version().to_owned());
        let object = Object::from_typed(&secret)?;
        let written = match stored {
            Some(_) => objects.update(&target, object, &options).await,
            None => {
                objects
                    .create(&Scope::namespaced(&SECRET, NAMESPACE), object, &options)
                    .await
            }
        };
        written.map(drop).map_err(Error::from)
    }
}
