//! Reads and writes OCI image layouts (image-spec `image-layout.md`).
//!
//! The directory is untrusted: paths are resolved inside it, and every blob is verified against its digest
//! while it is copied.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use orc_base::{Context, Error, Result, fs};
use orc_image::archive::layout::{
    Index, IndexAnnotations, IndexEntry, OCI_INDEX, OCI_LAYOUT, OCI_LAYOUT_TEXT, REF_NAME,
    blob_path,
};
use orc_image::store::content::Content;
use orc_linux::root::Root;
use orc_notation::digest::Digest;
use orc_registry::oci::config::{ConfigFile, MAX_CONFIG_BYTES};
use orc_registry::oci::manifest::{
    Descriptor, Document, MAX_DOCUMENT_BYTES, Manifest, OCI_INDEX as INDEX_TYPE, resolve,
};
use orc_registry::oci::platform::Platform;

use crate::source::regular_file;

#[derive(Debug)]
pub(crate) struct Layout {
    root: Root,
}

impl Layout {
    pub(crate) fn open(path: &Path) -> Result<Self> {
        let root = Root::open(path).context(|| "open the OCI layout")?;
        Ok(Self { root })
    }

    /// Returns the manifest selected by `version`: `:tag`, `@digest`, or empty if there is only one.
    pub(crate) fn manifest(&self, version: &str, platform: &Platform) -> Result<Manifest> {
        let bytes = regular_file::read(&self.root, OCI_INDEX, OCI_INDEX, MAX_DOCUMENT_BYTES)?;
        let Document::Index(index) = Document::parse(&bytes, &[])? else {
            return Err(Error::invalid(format!("{OCI_INDEX} is not an image index")));
        };
        let annotated: IndexAnnotations = serde_json::from_slice(&bytes)?;
        let tag = version.strip_prefix(':');
        let digest = version.strip_prefix('@');
        let mut entries = index.manifests.iter().enumerate();
        let entry = entries.find(|(position, entry)| match (tag, digest) {
            (Some(tag), _) => annotated.manifests.get(*position).is_some_and(|entry| {
                let annotations = entry.annotations.as_ref();
                annotations
                    .and_then(|all| all.get(REF_NAME))
                    .map(String::as_str)
                    == Some(tag)
            }),
            (_, Some(digest)) => entry.digest.as_str() == digest,
            _ => true,
        });
        let (_, entry) = entry.ok_or_else(|| {
            Error::not_found(format!("image `{version}` not found in the OCI layout"))
        })?;
        let read = |digest: &Digest| self.read_verified(digest, MAX_DOCUMENT_BYTES);
        Ok(resolve(entry, platform, read)?.1)
    }

    pub(crate) fn config(&self, manifest: &Manifest) -> Result<ConfigFile> {
        let bytes = self.read_verified(&manifest.config.digest, MAX_CONFIG_BYTES)?;
        ConfigFile::parse(&bytes)
    }

    /// Copies a blob into the content store. Blocking.
    pub(crate) fn import_blob(&self, content: &Content, blob: &Descriptor) -> Result<()> {
        if content.contains(&blob.digest) {
            return Ok(());
        }
        let copy = || -> Result<()> {
            let path = blob_path(&blob.digest);
            let mut file = regular_file::open(&self.root, &path, &path)?;
            let mut incoming = content.incoming()?;
            std::io::copy(&mut file, &mut incoming)?;
            if incoming.digest() != blob.digest {
                return Err(Error::invalid("digest mismatch"));
            }
            content.keep(incoming).map(drop)
        };
        copy().context(|| format!("import blob {}", blob.digest.short()))
    }

    fn read_verified(&self, digest: &Digest, limit: u64) -> Result<Vec<u8>> {
        let path = blob_path(digest);
        let bytes = regular_file::read(&self.root, &path, &path, limit)?;
        match digest.matches(&bytes) {
            true => Ok(bytes),
            false => Err(Error::invalid(format!(
                "digest mismatch for blob {} in the OCI layout",
                digest.short()
            ))),
        }
    }
}

/// Writes a layout with one image, whose blobs are in the content store, to `directory`. Blocking.
pub(crate) fn write(
    directory: &Path,
    content: &Content,
    image: &Descriptor,
    manifest: &Manifest,
    tag: &str,
) -> Result<()> {
    fs::create_dir_all(&directory.join("blobs/sha256"), 0o755)?;
    let blobs = manifest.layers.iter().chain([&manifest.config, image]);
    for blob in blobs {
        let path = directory.join(blob_path(&blob.digest));
        if path.is_file() {
            continue;
        }
        let temp_path = path.with_extension("new");
        let mut file = File::create(&temp_path)?;
        std::io::copy(&mut content.open_blob(&blob.digest)?, &mut file)?;
        file.flush()?;
        std::fs::rename(&temp_path, &path)?;
    }
    let entry = IndexEntry {
        descriptor: image.clone(),
        annotations: [(REF_NAME, tag.to_owned())].into(),
    };
    let index = Index {
        schema_version: 2,
        media_type: INDEX_TYPE,
        manifests: vec![entry],
    };
    let durability = fs::Durability::Process;
    fs::write_atomic(&directory.join(OCI_LAYOUT), OCI_LAYOUT_TEXT, durability)?;
    let index = serde_json::to_vec(&index)?;
    fs::write_atomic(&directory.join(OCI_INDEX), &index, durability)
}
