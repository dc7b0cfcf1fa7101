//! Imports and exports the build cache: `--cache-from` and `--cache-to`.
//!
//! A cache is stored as an image that is not meant to be run: its layers are the layers of the steps, and a
//! config label maps cache keys to them. Any registry can therefore store it, and an image can embed the
//! records of its own steps (`type=inline`). An import fetches only the config; a layer is pulled when a step
//! hits its key. An unreadable or corrupt cache never fails a build.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, mpsc};

use orc_archive::pipe::blocking;
use orc_base::{Context, Error, Result, Time};
use orc_host::image::Credentials;
use orc_host::progress::Silent;
use orc_image::store::cache_records::CacheRecord;
use orc_image::store::{Ingest, Store};
use orc_image::transfer::layer::LayerPull;
use orc_image::transfer::push::{self, Push};
use orc_image::transfer::relay::LayerProgress;
use orc_image::transfer::resolve;
use orc_image::unpack::unpacker;
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;
use orc_registry::client::http::HttpClient;
use orc_registry::client::session::{Access, Session};
use orc_registry::oci::config::ConfigFile;
use orc_registry::oci::manifest::{Descriptor, Manifest};
use orc_registry::oci::platform::Platform;

use crate::source::layout::{self, Layout};

/// The config label that holds the cache records.
pub(crate) const CACHE_LABEL: &str = "orc.build.cache";
const VERSION: u32 = 1;
const MAX_RECORDS: usize = 10_000;
/// The layer limit of an image, which also applies to a cache.
pub(crate) const MAX_LAYERS: usize = 500;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CacheLocation {
    /// Embedded in the built image.
    Inline,
    Registry(Reference),
    /// An OCI layout directory.
    Local(PathBuf),
}

/// One `--cache-from` or `--cache-to`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CacheSpec {
    pub(crate) location: CacheLocation,
    /// `mode=max`: export the steps of all stages, not only those of the final image.
    pub(crate) all_stages: bool,
}

/// A cache record in the export format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExportedRecord {
    pub(crate) key: Digest,
    /// The diff ID of the step's layer; `None` if it changed nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) layer: Option<Digest>,
    /// The instruction as shown in the progress output.
    pub(crate) text: String,
    /// When the step was executed.
    pub(crate) created: String,
}

#[derive(Debug, Serialize, Deserialize)]
struct Records {
    version: u32,
    records: Vec<ExportedRecord>,
}

impl CacheSpec {
    /// Parses `type=registry,ref=…,mode=max`, `type=local,src=…` or an image reference.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let invalid = |why: &str| Error::invalid(format!("invalid cache option `{text}`: {why}"));
        if !text.contains('=') {
            let location = CacheLocation::Registry(Reference::parse(text)?);
            return Ok(Self {
                location,
                all_stages: false,
            });
        }
        let mut options = BTreeMap::new();
        for pair in text.split(',') {
            let (name, value) = pair.split_once('=').ok_or_else(|| {
                invalid("expected type=registry,ref=…, type=local,dest=… or type=inline")
            })?;
            options.insert(name.trim(), value.trim());
        }
        let location = match options.get("type").copied() {
            Some("inline") => CacheLocation::Inline,
            Some("registry") => {
                let name = options
                    .get("ref")
                    .ok_or_else(|| invalid("ref= is required"))?;
                CacheLocation::Registry(Reference::parse(name)?)
            }
            Some("local") => {
                let path = options.get("src").or(options.get("dest"));
                let path = Path::new(*path.ok_or_else(|| invalid("src= or dest= is required"))?);
                match path.is_absolute() {
                    true => CacheLocation::Local(path.to_owned()),
                    false => return Err(invalid("the path must be absolute")),
                }
            }
            _ => {
                return Err(Error::unsupported(format!(
                    "unsupported cache type in `{text}`: expected registry, local or inline"
                )));
            }
        };
        let all_stages = match options.get("mode").copied() {
            None | Some("min") => false,
            Some("max") => true,
            Some(_) => return Err(invalid("mode must be min or max")),
        };
        Ok(Self {
            location,
            all_stages,
        })
    }
}

pub(crate) struct RemoteCache {
    origin: Origin,
    records: HashMap<Digest, ExportedRecord>,
    blobs: HashMap<Digest, Descriptor>,
}

enum Origin {
    Registry(Arc<Session>),
    Local(Layout),
}

impl RemoteCache {
    pub(crate) async fn open(
        http: &Arc<HttpClient>,
        store: &Store,
        spec: &CacheSpec,
        credentials: &BTreeMap<String, Credentials>,
    ) -> Result<Self> {
        match &spec.location {
            CacheLocation::Inline => Err(Error::invalid(
                "to import an inline cache, specify the image name",
            )),
            CacheLocation::Registry(reference) => {
                let credentials = credentials.get(reference.registry()).cloned();
                let session = Session::open(http, reference, Access::Pull, &[], credentials);
                let session = session.await?;
                let resolved = resolve::resolve(&session, store, reference, None).await?;
                let origin = Origin::Registry(Arc::new(session));
                Self::new(origin, &resolved.manifest, &resolved.config)
            }
            CacheLocation::Local(path) => {
                let path = path.clone();
                blocking(move || {
                    let layout = Layout::open(&path)?;
                    let manifest = layout.manifest("", &Platform::host())?;
                    let config = layout.config(&manifest)?;
                    Self::new(Origin::Local(layout), &manifest, &config)
                })
                .await
            }
        }
    }

    fn new(origin: Origin, manifest: &Manifest, config: &ConfigFile) -> Result<Self> {
        let label = config.config.labels.get(CACHE_LABEL);
        let label = label.ok_or_else(|| Error::not_found("no build cache metadata found"))?;
        let records: Records = serde_json::from_str(label)?;
        if records.version != VERSION || records.records.len() > MAX_RECORDS {
            return Err(Error::unsupported(
                "the cache format is not supported by this version of orc",
            ));
        }
        let layers = config.diff_ids.iter().cloned();
        Ok(Self {
            origin,
            records: records
                .records
                .into_iter()
                .map(|record| (record.key.clone(), record))
                .collect(),
            blobs: layers.zip(manifest.layers.iter().cloned()).collect(),
        })
    }

    /// Imports the record for `key` with its layer. Returns `None` on a miss or if the import fails.
    pub(crate) async fn fetch(&self, ingest: &Ingest, key: &Digest) -> Option<CacheRecord> {
        let exported = self.records.get(key)?;
        match self.import_record(ingest, exported).await {
            Ok(record) => Some(record),
            Err(error) => {
                tracing::warn!(%error, %key, "cannot import remote cache record");
                None
            }
        }
    }

    async fn import_record(
        &self,
        ingest: &Ingest,
        exported: &ExportedRecord,
    ) -> Result<CacheRecord> {
        let created: Time = exported.created.parse()?;
        let mut record = CacheRecord::new(exported.key.clone(), exported.text.clone(), created);
        let Some(layer) = &exported.layer else {
            return Ok(record);
        };
        let blob = self.blobs.get(layer);
        let blob = blob.ok_or_else(|| Error::invalid("layer not found in the cache"))?;
        self.import_layer(ingest, layer, blob).await?;
        record.layer = Some(layer.clone());
        record.blob = Some(blob.into());
        Ok(record)
    }

    async fn import_layer(
        &self,
        ingest: &Ingest,
        diff_id: &Digest,
        blob: &Descriptor,
    ) -> Result<()> {
        let store = ingest.store();
        match &self.origin {
            Origin::Registry(session) => {
                let (reports, _) = mpsc::unbounded_channel();
                let layer = LayerPull {
                    session: session.clone(),
                    ingest: ingest.clone(),
                    blob: blob.clone(),
                    diff_id: diff_id.clone(),
                    progress: Arc::new(LayerProgress::new(blob.digest.short(), &reports)),
                    writeback: Arc::default(),
                };
                layer.run(&Semaphore::new(1)).await
            }
            Origin::Local(layout) => {
                layout.import_blob(store.content(), blob)?;
                unpacker::unpack_blob(ingest, &blob.digest, diff_id, |_| ()).await
            }
        }
    }
}

pub(crate) fn encode_label(records: &[ExportedRecord]) -> Result<String> {
    let mut records = records.to_vec();
    records.truncate(MAX_RECORDS);
    Ok(serde_json::to_string(&Records {
        version: VERSION,
        records,
    })?)
}

pub(crate) struct Export {
    pub(crate) records: Vec<ExportedRecord>,
    /// Diff IDs and blobs of the records' layers. The blobs are in the local content store.
    pub(crate) layers: Vec<(Digest, Descriptor)>,
    pub(crate) platform: Platform,
}

impl Export {
    /// Writes the cache to the content store as an image.
    fn write_image(&self, store: &Store) -> Result<(Descriptor, Manifest)> {
        let mut config = ConfigFile {
            architecture: self.platform.architecture.clone(),
            os: self.platform.os.clone(),
            variant: self.platform.variant.clone(),
            diff_ids: self.layers.iter().map(|(id, _)| id.clone()).collect(),
            ..ConfigFile::default()
        };
        let label = encode_label(&self.records)?;
        config.config.labels.insert(CACHE_LABEL.into(), label);
        let layers = self.layers.iter().map(|(_, blob)| blob.clone()).collect();
        store.content().write_image(&config, layers)
    }

    pub(crate) async fn send(
        self,
        http: &Arc<HttpClient>,
        store: &Store,
        location: &CacheLocation,
        credentials: &BTreeMap<String, Credentials>,
    ) -> Result<()> {
        let (task_store, location) = (store.clone(), location.clone());
        let (image, manifest) = {
            let task_store = task_store.clone();
            blocking(move || self.write_image(&task_store)).await?
        };
        match location {
            CacheLocation::Inline => Ok(()),
            CacheLocation::Local(path) => {
                let write =
                    move || layout::write(&path, task_store.content(), &image, &manifest, "cache");
                blocking(write).await.context(|| "export the cache")
            }
            CacheLocation::Registry(reference) => {
                let push = Push {
                    reference: &reference,
                    manifest: &image.digest,
                    known: &[],
                    credentials: credentials.get(reference.registry()).cloned(),
                };
                let pushed = push::push(http, store.content(), push, &Silent).await;
                pushed.map(drop).context(|| "push the cache")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_buildx_cache_options() {
        let registry = |name: &str| CacheLocation::Registry(Reference::parse(name).unwrap());
        for (text, location, all_stages) in [
            ("type=inline", CacheLocation::Inline, false),
            ("r.example/a:b", registry("r.example/a:b"), false),
            (
                "type=registry,ref=r.example/a:b,mode=max",
                registry("r.example/a:b"),
                true,
            ),
            (
                "type=local,dest=/x",
                CacheLocation::Local("/x".into()),
                false,
            ),
            (
                "type=local,src=/x,mode=min",
                CacheLocation::Local("/x".into()),
                false,
            ),
        ] {
            assert_eq!(
                CacheSpec::parse(text).unwrap(),
                CacheSpec {
                    location,
                    all_stages
                },
                "{text}"
            );
        }
        for bad in [
            "type=gha",
            "type=registry",
            "type=local,dest=x",
            "type=local,dest=/x,mode=some",
            "ref=x",
            "type=inline,x",
        ] {
            assert!(CacheSpec::parse(bad).is_err(), "{bad}");
        }
    }
}
