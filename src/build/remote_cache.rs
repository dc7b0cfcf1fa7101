//! Results of builds on other machines: `--cache-from`, `--cache-to`.
//!
//! They travel as an image that nobody runs: its layers are the layers that steps have made, and a
//! label of its config lists which key made which. So every registry keeps them, and an image can carry
//! those of its own steps (`type=inline`). Reading fetches the config only; a layer comes when a step
//! asks for its key. A cache that cannot be read or holds nonsense costs time and fails no build.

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
use orc_image::transfer::layer::Layer;
use orc_image::transfer::push::{self, Push};
use orc_image::transfer::relay::Line;
use orc_image::transfer::resolve;
use orc_image::unpack::unpacker;
use orc_registry::client::http::Http;
use orc_registry::client::session::{Access, Session};
use orc_registry::oci::config::ConfigFile;
use orc_registry::oci::manifest::{Descriptor, Manifest};
use orc_registry::oci::platform::Platform;
use orc_spec::digest::Digest;
use orc_spec::reference::Reference;

use crate::layout::{self, Layout};

/// The label with the records.
pub(crate) const LABEL: &str = "orc.build.cache";
const VERSION: u32 = 1;
const MAX_RECORDS: usize = 10_000;
/// An image cannot have more, and a cache is one.
pub(crate) const MAX_LAYERS: usize = 500;

/// Where results are kept elsewhere.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CacheLocation {
    /// In the image that is built.
    Inline,
    /// Under a name in a registry.
    Registry(Reference),
    /// In a directory.
    Local(PathBuf),
}

/// One `--cache-from` or `--cache-to`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Spec {
    /// Where.
    pub(crate) place: CacheLocation,
    /// Results of all stages, not only those the image is made of: `mode=max`.
    pub(crate) all: bool,
}

/// A record as it travels.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Travelling {
    /// The key.
    pub(crate) key: Digest,
    /// The diff id of what was changed; none when nothing was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) layer: Option<Digest>,
    /// The step as people see it.
    pub(crate) text: String,
    /// When it was done.
    pub(crate) created: String,
}

#[derive(Debug, Serialize, Deserialize)]
struct Records {
    version: u32,
    records: Vec<Travelling>,
}

impl Spec {
    /// Reads `type=registry,ref=…,mode=max`, `type=local,src=…` or a name.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let wrong = |why: &str| Error::invalid(format!("invalid cache option `{text}`: {why}"));
        if !text.contains('=') {
            let place = CacheLocation::Registry(Reference::parse(text)?);
            return Ok(Self { place, all: false });
        }
        let mut words = BTreeMap::new();
        for pair in text.split(',') {
            let (name, value) = pair.split_once('=').ok_or_else(|| {
                wrong("expected type=registry,ref=…, type=local,dest=… or type=inline")
            })?;
            words.insert(name.trim(), value.trim());
        }
        let place = match words.get("type").copied() {
            Some("inline") => CacheLocation::Inline,
            Some("registry") => {
                let name = words.get("ref").ok_or_else(|| wrong("ref= is required"))?;
                CacheLocation::Registry(Reference::parse(name)?)
            }
            Some("local") => {
                let path = words.get("src").or(words.get("dest"));
                let path = Path::new(*path.ok_or_else(|| wrong("src= or dest= is required"))?);
                match path.is_absolute() {
                    true => CacheLocation::Local(path.to_owned()),
                    false => return Err(wrong("the path must be absolute")),
                }
            }
            _ => {
                return Err(Error::unsupported(format!(
                    "unsupported cache type in `{text}`: expected registry, local or inline"
                )));
            }
        };
        let all = match words.get("mode").copied() {
            None | Some("min") => false,
            Some("max") => true,
            Some(_) => return Err(wrong("mode must be min or max")),
        };
        Ok(Self { place, all })
    }
}

/// A cache that was opened.
pub(crate) struct RemoteCache {
    origin: Origin,
    records: HashMap<Digest, Travelling>,
    blobs: HashMap<Digest, Descriptor>,
}

enum Origin {
    Registry(Arc<Session>),
    Local(Layout),
}

impl RemoteCache {
    /// Opens a cache.
    pub(crate) async fn open(
        http: &Arc<Http>,
        store: &Store,
        spec: &Spec,
        credentials: &BTreeMap<String, Credentials>,
    ) -> Result<Self> {
        match &spec.place {
            CacheLocation::Inline => Err(Error::invalid(
                "to import an inline cache, specify the image name",
            )),
            CacheLocation::Registry(reference) => {
                let credentials = credentials.get(reference.registry()).cloned();
                let session = Session::open(http, reference, Access::Pull, &[], credentials);
                let session = session.await?;
                let found = resolve::resolve(&session, store, reference, None).await?;
                let origin = Origin::Registry(Arc::new(session));
                Self::new(origin, &found.manifest, &found.config)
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
        let label = config.config.labels.get(LABEL);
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
                .map(|one| (one.key.clone(), one))
                .collect(),
            blobs: layers.zip(manifest.layers.iter().cloned()).collect(),
        })
    }

    /// The result of a key, with its layer here; none when there is none, or when it cannot be had.
    pub(crate) async fn fetch(&self, ingest: &Ingest, key: &Digest) -> Option<CacheRecord> {
        let found = self.records.get(key)?;
        match self.bring(ingest, found).await {
            Ok(record) => Some(record),
            Err(error) => {
                tracing::warn!(%error, %key, "cannot import remote cache record");
                None
            }
        }
    }

    async fn bring(&self, ingest: &Ingest, found: &Travelling) -> Result<CacheRecord> {
        let created: Time = found.created.parse()?;
        let mut record = CacheRecord::new(found.key.clone(), found.text.clone(), created);
        let Some(layer) = &found.layer else {
            return Ok(record);
        };
        let blob = self.blobs.get(layer);
        let blob = blob.ok_or_else(|| Error::invalid("layer not found in the cache"))?;
        self.bring_layer(ingest, layer, blob).await?;
        record.layer = Some(layer.clone());
        record.blob = Some(blob.into());
        Ok(record)
    }

    async fn bring_layer(
        &self,
        ingest: &Ingest,
        diff_id: &Digest,
        blob: &Descriptor,
    ) -> Result<()> {
        let store = ingest.store();
        match &self.origin {
            Origin::Registry(session) => {
                let (reports, _) = mpsc::unbounded_channel();
                let layer = Layer {
                    session: session.clone(),
                    ingest: ingest.clone(),
                    blob: blob.clone(),
                    diff_id: diff_id.clone(),
                    line: Arc::new(Line::new(blob.digest.short(), &reports)),
                    writeback: Arc::default(),
                };
                layer.bring(&Semaphore::new(1)).await
            }
            Origin::Local(layout) => {
                layout.take(store.content(), blob)?;
                unpacker::unpack_blob(ingest, &blob.digest, diff_id, |_| ()).await
            }
        }
    }
}

/// The records as the text of the label.
pub(crate) fn label(records: &[Travelling]) -> Result<String> {
    let mut records = records.to_vec();
    records.truncate(MAX_RECORDS);
    Ok(serde_json::to_string(&Records {
        version: VERSION,
        records,
    })?)
}

/// What to export.
pub(crate) struct Export {
    /// The records.
    pub(crate) records: Vec<Travelling>,
    /// Their layers: diff ids and blobs, which are here.
    pub(crate) layers: Vec<(Digest, Descriptor)>,
    /// What they are for.
    pub(crate) platform: Platform,
}

impl Export {
    /// Writes it as an image that nobody runs.
    fn image(&self, store: &Store) -> Result<(Descriptor, Manifest)> {
        let mut config = ConfigFile {
            architecture: self.platform.architecture.clone(),
            os: self.platform.os.clone(),
            variant: self.platform.variant.clone(),
            diff_ids: self.layers.iter().map(|(id, _)| id.clone()).collect(),
            ..ConfigFile::default()
        };
        let label = label(&self.records)?;
        config.config.labels.insert(LABEL.into(), label);
        let layers = self.layers.iter().map(|(_, blob)| blob.clone()).collect();
        store.content().write_image(&config, layers)
    }

    /// Keeps it where `place` says.
    pub(crate) async fn send(
        self,
        http: &Arc<Http>,
        store: &Store,
        place: &CacheLocation,
        credentials: &BTreeMap<String, Credentials>,
    ) -> Result<()> {
        let (work, place) = (store.clone(), place.clone());
        let (image, parts) = {
            let work = work.clone();
            blocking(move || self.image(&work)).await?
        };
        match place {
            CacheLocation::Inline => Ok(()),
            CacheLocation::Local(path) => {
                let write = move || layout::write(&path, work.content(), &image, &parts, "cache");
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
    fn reads_what_buildx_takes() {
        let registry = |name: &str| CacheLocation::Registry(Reference::parse(name).unwrap());
        for (text, place, all) in [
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
            assert_eq!(Spec::parse(text).unwrap(), Spec { place, all }, "{text}");
        }
        for bad in [
            "type=gha",
            "type=registry",
            "type=local,dest=x",
            "type=local,dest=/x,mode=some",
            "ref=x",
            "type=inline,x",
        ] {
            assert!(Spec::parse(bad).is_err(), "{bad}");
        }
    }
}
