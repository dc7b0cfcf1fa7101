//! Saves images as one archive that holds both Docker's format and the OCI layout over the same blobs, as
//! Docker 25 and later do.
//!
//! The output is reproducible: entries are sorted, and times, owners and modes are constant. Every blob is
//! verified while it is copied, so disk corruption fails the save instead of a later load.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};

use tokio::io::AsyncWrite;

use orc_base::{Context, Error, Kind, Result};
use orc_notation::digest::{Digest, Hasher};
use orc_notation::reference::Reference;

use crate::archive::layout::{
    self, DOCKER_MANIFEST, DOCKER_REPOSITORIES, DockerImage, Index, IndexEntry, OCI_INDEX,
    OCI_LAYOUT, OCI_LAYOUT_TEXT, Repositories, annotations, blob_path,
};
use crate::store::content::Content;
use crate::store::index::StoredIndex;
use crate::store::{Ingest, Store};
use orc_archive::pipe;
use orc_registry::oci::manifest::{self, Descriptor, Document, MAX_DOCUMENT_BYTES, Manifest};
use orc_registry::oci::platform::Platform;

/// The contents of an archive.
#[derive(Debug, Clone)]
struct Plan {
    blobs: BTreeMap<Digest, u64>,
    images: Vec<SavedImage>,
}

/// An image in the archive, with its tags.
#[derive(Debug, Clone)]
struct SavedImage {
    manifest: Descriptor,
    parsed_manifest: Manifest,
    /// All platforms of a multi-platform image. Docker's `manifest.json` lists only one.
    index: Option<StoredIndex>,
    names: BTreeSet<Reference>,
}

/// A save whose blobs are all present and are protected from garbage collection until written.
#[derive(Debug)]
pub struct PreparedSave {
    plan: Plan,
    content: Content,
    /// Protects the blobs from garbage collection.
    ingest: Ingest,
}

impl PreparedSave {
    /// Plans the archive for `names`. Fails with `NotFound` if an image or blob is missing, so that the
    /// client gets the error before the first byte. Blocking.
    pub(crate) fn prepare(ingest: Ingest, names: &[String]) -> Result<Self> {
        ingest.mark_finished();
        let store = ingest.store();
        let plan = plan(store, names)?;
        let content = store.content().clone();
        Ok(Self {
            plan,
            content,
            ingest,
        })
    }

    /// Leaves out blobs that the recipient has.
    #[must_use]
    pub fn without(mut self, blobs: &[Digest]) -> Self {
        for blob in blobs {
            self.plan.blobs.remove(blob);
        }
        self
    }

    /// Writes the archive.
    pub async fn write(self, out: impl AsyncWrite + Send + Unpin) -> Result<()> {
        pipe::drain(out, move |out| self.write_to(out)).await
    }

    /// The blocking form of [`PreparedSave::write`].
    pub(crate) fn write_to(self, out: impl Write) -> Result<()> {
        let _until_written = self.ingest;
        write(&self.content, &self.plan, out)
    }
}

/// Plans the archive for `names`. An image named several times is written once.
fn plan(store: &Store, names: &[String]) -> Result<Plan> {
    if names.is_empty() {
        return Err(Error::invalid("specify at least one image to save"));
    }
    let mut plan = Plan {
        blobs: BTreeMap::new(),
        images: Vec::new(),
    };
    for name in names {
        let (image, digest) = store.find_manifest(name)?;
        let tag = Reference::parse(name)
            .ok()
            .filter(|reference| image.references.contains(reference));
        let index = tag.as_ref().and_then(|tag| store.index_for_tag(tag));
        let same =
            |saved: &&mut SavedImage| saved.manifest.digest == digest && saved.index == index;
        if let Some(saved) = plan.images.iter_mut().find(same) {
            saved.names.extend(tag);
            continue;
        }
        let saved = saved_image(store, &digest, &image, tag)
            .and_then(|saved| saved.check(store.content()).map(|()| saved))
            .context(|| format!("save {name}"))?;
        plan.blobs.extend(saved.blobs());
        plan.images.push(saved);
    }
    plan.images
        .sort_by(|a, b| a.manifest.digest.cmp(&b.manifest.digest));
    Ok(plan)
}

fn saved_image(
    store: &Store,
    digest: &Digest,
    image: &crate::image::Image,
    tag: Option<Reference>,
) -> Result<SavedImage> {
    let bytes = store.content().read(digest, MAX_DOCUMENT_BYTES);
    let bytes = bytes.map_err(|error| missing_blob_error(error, digest))?;
    let document = Document::parse(&bytes, &[])?;
    let media_type = document.media_type().to_owned();
    let Document::Manifest(parts) = document else {
        return Err(Error::internal(
            "expected an image manifest, found an index",
        ));
    };
    Ok(SavedImage {
        manifest: Descriptor {
            media_type,
            digest: digest.clone(),
            size: bytes.len() as u64,
            platform: Some(Platform::new(
                &image.os,
                &image.architecture,
                &image.variant,
            )),
        },
        parsed_manifest: parts,
        index: tag.as_ref().and_then(|tag| store.index_for_tag(tag)),
        names: tag.into_iter().collect(),
    })
}

impl SavedImage {
    fn blobs(&self) -> impl Iterator<Item = (Digest, u64)> {
        let parts = self.parsed_manifest.layers.iter();
        let all = parts.chain([&self.parsed_manifest.config, &self.manifest]);
        let indexed = self.index.iter().flat_map(|index| index.blobs.clone());
        all.map(|item| (item.digest.clone(), item.size))
            .chain(indexed)
    }

    /// Checks that all blobs exist and have the expected size.
    fn check(&self, content: &Content) -> Result<()> {
        for (digest, size) in self.blobs() {
            let found = content
                .size(&digest)
                .map_err(|error| missing_blob_error(error, &digest))?;
            if found != size {
                return Err(corrupt_error().within(format!("blob {digest}")));
            }
        }
        Ok(())
    }

    fn docker_entry(&self) -> DockerImage {
        let names = self.names.iter().map(Reference::familiar);
        let layers = self.parsed_manifest.layers.iter();
        DockerImage {
            config: blob_path(&self.parsed_manifest.config.digest),
            repo_tags: (!self.names.is_empty()).then(|| names.collect()),
            layers: Some(layers.map(|layer| blob_path(&layer.digest)).collect()),
        }
    }

    fn index_entries(&self) -> Vec<IndexEntry> {
        let index = self.index.as_ref().map(|index| &index.descriptor);
        let entry = |annotations| IndexEntry {
            descriptor: index.unwrap_or(&self.manifest).clone(),
            annotations,
        };
        match self.names.is_empty() {
            true => vec![entry(BTreeMap::new())],
            false => self
                .names
                .iter()
                .map(|name| entry(annotations(name)))
                .collect(),
        }
    }
}

/// Writes the archive. Blocking.
fn write(content: &Content, plan: &Plan, out: impl Write) -> Result<()> {
    let mut tar = tar::Builder::new(out);
    let directories: BTreeSet<_> = plan
        .blobs
        .keys()
        .map(|item| item.algorithm().name())
        .collect();
    append_directory(&mut tar, "blobs/")?;
    for algorithm in directories {
        append_directory(&mut tar, &format!("blobs/{algorithm}/"))?;
    }
    for (digest, size) in &plan.blobs {
        append_blob(&mut tar, content, digest, *size).context(|| format!("save blob {digest}"))?;
    }
    append_file(&mut tar, OCI_INDEX, &index(plan)?)?;
    append_file(&mut tar, DOCKER_MANIFEST, &docker_manifest(plan)?)?;
    append_file(&mut tar, OCI_LAYOUT, OCI_LAYOUT_TEXT)?;
    let repositories = repositories(plan);
    if !repositories.is_empty() {
        append_file(
            &mut tar,
            DOCKER_REPOSITORIES,
            &serde_json::to_vec(&repositories)?,
        )?;
    }
    let mut out = tar.into_inner().map_err(write_error)?;
    out.flush().map_err(write_error)
}

fn index(plan: &Plan) -> Result<Vec<u8>> {
    let index = Index {
        schema_version: 2,
        media_type: manifest::OCI_INDEX,
        manifests: plan
            .images
            .iter()
            .flat_map(SavedImage::index_entries)
            .collect(),
    };
    Ok(serde_json::to_vec(&index)?)
}

fn docker_manifest(plan: &Plan) -> Result<Vec<u8>> {
    let images: Vec<_> = plan.images.iter().map(SavedImage::docker_entry).collect();
    Ok(serde_json::to_vec(&images)?)
}

fn repositories(plan: &Plan) -> Repositories {
    let mut repositories = layout::Repositories::new();
    for image in &plan.images {
        let Some(top) = image.parsed_manifest.layers.last() else {
            continue;
        };
        for name in &image.names {
            let tags = repositories.entry(name.familiar_name()).or_default();
            tags.insert(
                name.tag().unwrap_or_default().into(),
                top.digest.hex().into(),
            );
        }
    }
    repositories
}

fn header(kind: tar::EntryType, mode: u32, size: u64) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(size);
    header
}

fn append_directory(tar: &mut tar::Builder<impl Write>, path: &str) -> Result<()> {
    let mut header = header(tar::EntryType::Directory, 0o755, 0);
    tar.append_data(&mut header, path, io::empty())
        .map_err(write_error)
}

fn append_file(tar: &mut tar::Builder<impl Write>, path: &str, bytes: &[u8]) -> Result<()> {
    let mut header = header(tar::EntryType::Regular, 0o644, bytes.len() as u64);
    tar.append_data(&mut header, path, bytes)
        .map_err(write_error)
}

fn append_blob(
    tar: &mut tar::Builder<impl Write>,
    content: &Content,
    digest: &Digest,
    size: u64,
) -> Result<()> {
    let file = content.open_blob(digest)?;
    if file.metadata()?.len() != size {
        return Err(corrupt_error());
    }
    let mut hashed = HashingReader {
        source: file,
        hasher: digest.hasher(),
    };
    let mut header = header(tar::EntryType::Regular, 0o644, size);
    tar.append_data(&mut header, blob_path(digest), &mut hashed)
        .map_err(write_error)?;
    match hashed.hasher.finish() == *digest {
        true => Ok(()),
        false => Err(corrupt_error()),
    }
}

fn missing_blob_error(error: Error, digest: &Digest) -> Error {
    match error.kind() {
        Kind::NotFound => Error::not_found(format!(
            "blob {digest} is missing from the local store: pull the image again"
        )),
        _ => error,
    }
}

fn corrupt_error() -> Error {
    Error::internal("corrupt on disk: remove the image and pull it again")
}

fn write_error(error: io::Error) -> Error {
    Error::from(error).within("write the archive")
}

struct HashingReader<R> {
    source: R,
    hasher: Hasher,
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        self.hasher.update(&buffer[..count]);
        Ok(count)
    }
}
