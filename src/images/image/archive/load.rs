//! Loads an image archive saved by Docker, Podman, skopeo or orc, compressed or not.
//!
//! The archive is untrusted. Every file is first stored as a blob under its computed digest, so no archive
//! path is ever used on the host. The images are then resolved from those blobs and unpacked, and become
//! visible only once all are complete. A tag that another image holds is moved, and the move is reported.

use std::collections::HashMap;
use std::io::{Read, Write};

use orc_base::{Context, Error, Result};
use orc_host::image::Progress;
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::archive::layout::{
    DOCKER_MANIFEST, DOCKER_REPOSITORIES, DockerImage, IndexAnnotations, OCI_INDEX, OCI_LAYOUT,
};
use crate::image::Image;
use crate::store::content::Content;
use crate::store::{Commit, Ingest};
use crate::transfer::relay::LayerProgress;
use orc_archive::compression::{Compression, MAGIC_BYTES};
use orc_archive::entry::EntryKind;
use orc_archive::limits::Limits;
use orc_archive::linux::path::{self, EntryPath};
use orc_archive::reader::Reader;
use orc_archive::stream::{self, StreamMonitor, read_full};
use orc_host::progress::{EXTRACTING, Reports};
use orc_registry::oci::manifest::{
    self, Descriptor, Document, MAX_DOCUMENT_BYTES, MAX_ENTRIES, Manifest, OCI_CONFIG, OCI_LAYER,
};
use orc_registry::oci::platform::Platform;

/// Maximum number of files in an image archive.
const MAX_FILES: usize = 20_000;
/// Maximum length of a chain of links in an archive.
const MAX_LINKS: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadedImage {
    /// The image's tag, if the archive has one.
    pub reference: Option<Reference>,
    pub image: Image,
}

/// Loads all images in `tar`. Blocking.
pub(crate) fn load(
    ingest: &Ingest,
    tar: impl Read + Send,
    reports: &Reports,
) -> Result<Vec<LoadedImage>> {
    let limits = ingest.store().layers().limits;
    let files =
        read_archive(ingest.store().content(), tar, limits).context(|| "load the archive")?;
    let images = find_images(ingest.store().content(), &files).context(|| "load the archive")?;
    for image in &images {
        unpack(ingest, image, reports).context(|| format!("load {}", image.display_name()))?;
    }
    let mut loaded = Vec::new();
    for image in &images {
        loaded.extend(commit(ingest, image, reports)?);
    }
    Ok(loaded)
}

#[derive(Debug, Default)]
struct ArchiveFiles {
    /// Metadata files, keyed by name.
    documents: HashMap<String, Vec<u8>>,
    /// The digest and size of every other file, keyed by path.
    blobs: HashMap<Vec<u8>, (Digest, u64)>,
    /// Link targets, keyed by path.
    links: HashMap<Vec<u8>, Vec<u8>>,
}

/// Stores every file of the archive.
fn read_archive(content: &Content, tar: impl Read + Send, limits: Limits) -> Result<ArchiveFiles> {
    let watch = StreamMonitor::default();
    stream::with_uncompressed(tar, &limits, &watch, |stream| {
        let mut reader = Reader::new(stream);
        let mut files = ArchiveFiles::default();
        let mut count = 0;
        while let Some(entry) = reader.next_entry()? {
            count += 1;
            if count > MAX_FILES {
                return Err(Error::exhausted(format!(
                    "the archive has more than {MAX_FILES} files"
                )));
            }
            let stored = store_entry(content, &mut files, &entry.name, &entry.kind, &mut reader);
            stored.context(|| format!("archive entry {}", path::quoted(&entry.name)))?;
        }
        match reader.has_end_marker() {
            true => Ok(files),
            false => Err(Error::invalid(
                "missing end-of-archive marker: the archive is truncated",
            )),
        }
    })
}

fn store_entry(
    content: &Content,
    files: &mut ArchiveFiles,
    name: &[u8],
    kind: &EntryKind,
    reader: &mut Reader<impl std::io::BufRead>,
) -> Result<()> {
    let path = match path::parse_layer_name(name)? {
        EntryPath::File(path) => path.into_os_string().into_encoded_bytes(),
        EntryPath::Root if *kind == EntryKind::Directory => return Ok(()),
        _ => return Err(Error::invalid("unexpected entry in an image archive")),
    };
    match kind {
        EntryKind::Directory => Ok(()),
        EntryKind::File(size) => {
            let document = document_name(&path);
            match document {
                Some(name) => {
                    let bytes = read_document(*size, reader)?;
                    files.documents.insert(name.into(), bytes);
                }
                None => {
                    let blob = read_blob(content, reader)?;
                    files.blobs.insert(path, blob);
                }
            }
            Ok(())
        }
        EntryKind::Symlink(target) => {
            let target = resolve_symlink(&path, target)?;
            files.links.insert(path, target);
            Ok(())
        }
        EntryKind::HardLink(target) => {
            let target = path::link_target(target)?;
            let target = target.into_os_string().into_encoded_bytes();
            files.links.insert(path, target);
            Ok(())
        }
        _ => Err(Error::invalid("unexpected entry in an image archive")),
    }
}

fn document_name(path: &[u8]) -> Option<&'static str> {
    [DOCKER_MANIFEST, OCI_INDEX, OCI_LAYOUT, DOCKER_REPOSITORIES]
        .into_iter()
        .find(|name| name.as_bytes() == path)
}

fn read_document(size: u64, reader: &mut Reader<impl std::io::BufRead>) -> Result<Vec<u8>> {
    if size > MAX_DOCUMENT_BYTES {
        return Err(Error::exhausted(format!(
            "file exceeds {MAX_DOCUMENT_BYTES} bytes"
        )));
    }
    let mut bytes = Vec::new();
    reader.read_data(&mut |chunk| {
        bytes.extend_from_slice(chunk);
        Ok(())
    })?;
    Ok(bytes)
}

fn read_blob(
    content: &Content,
    reader: &mut Reader<impl std::io::BufRead>,
) -> Result<(Digest, u64)> {
    let mut incoming = content.incoming()?;
    reader.read_data(&mut |chunk| Ok(incoming.write_all(chunk)?))?;
    content.keep(incoming)
}

/// Resolves the target of a symlink at `path` within the archive. Old archives share layers this way.
fn resolve_symlink(path: &[u8], target: &[u8]) -> Result<Vec<u8>> {
    let mut parts: Vec<&[u8]> = path.split(|byte| *byte == b'/').collect();
    parts.pop();
    if target.starts_with(b"/") {
        parts.clear();
    }
    for part in target.split(|byte| *byte == b'/') {
        match part {
            b"" | b"." => {}
            b".." => {
                let left = parts.pop();
                left.ok_or_else(|| Error::invalid("link target is outside the archive"))?;
            }
            _ => parts.push(part),
        }
    }
    Ok(parts.join(&b'/'))
}

impl ArchiveFiles {
    /// Returns the digest and size of the file at `path`, following links.
    fn blob(&self, path: &str) -> Result<&(Digest, u64)> {
        let missing = || {
            Error::invalid(format!(
                "{} not found in the archive",
                path::quoted(path.as_bytes())
            ))
        };
        let EntryPath::File(clean) = path::parse_layer_name(path.as_bytes())? else {
            return Err(missing());
        };
        let mut path = clean.into_os_string().into_encoded_bytes();
        for _ in 0..MAX_LINKS {
            match self.links.get(&path) {
                Some(target) => path = target.clone(),
                None => break,
            }
        }
        self.blobs.get(&path).ok_or_else(missing)
    }
}

/// An image listed in the archive.
#[derive(Debug)]
struct ArchiveImage {
    names: Vec<Reference>,
    digest: Digest,
    manifest: Manifest,
    diff_ids: Vec<Digest>,
}

impl ArchiveImage {
    fn display_name(&self) -> String {
        let name = self.names.first().map(Reference::familiar);
        name.unwrap_or_else(|| self.manifest.config.digest.short().into())
    }
}

fn find_images(content: &Content, files: &ArchiveFiles) -> Result<Vec<ArchiveImage>> {
    if let Some(index) = files.documents.get(OCI_INDEX) {
        return from_index(content, index);
    }
    if let Some(manifest) = files.documents.get(DOCKER_MANIFEST) {
        return from_docker(content, files, manifest);
    }
    Err(Error::invalid(
        "not an image archive: no manifest.json or index.json found; use `import` to create an image from a root filesystem",
    ))
}

/// Reads the images of an OCI layout. Entries with the same digest are one image with several names.
fn from_index(content: &Content, bytes: &[u8]) -> Result<Vec<ArchiveImage>> {
    let document = Document::parse(bytes, &[]).context(|| OCI_INDEX)?;
    let Document::Index(index) = document else {
        return Err(Error::invalid(format!("{OCI_INDEX} is not an image index")));
    };
    let names: IndexAnnotations = serde_json::from_slice(bytes).context(|| OCI_INDEX)?;
    let mut images: Vec<ArchiveImage> = Vec::new();
    for (position, descriptor) in index.manifests.iter().enumerate() {
        let name = names.manifests.get(position).and_then(|entry| entry.name());
        let name = name.map(parse_tag).transpose()?;
        let (digest, manifest) = manifest::resolve(descriptor, &Platform::host(), |digest| {
            let bytes = content.read(digest, MAX_DOCUMENT_BYTES);
            bytes.context(|| format!("manifest {}", digest.short()))
        })?;
        if let Some(image) = images.iter_mut().find(|image| image.digest == digest) {
            image.names.extend(name);
            continue;
        }
        manifest::require_image(&manifest)?;
        images.push(archive_image(content, digest, manifest, name)?);
    }
    Ok(images)
}

/// Reads the images of Docker's legacy format. It has no image manifests, so new ones are generated.
fn from_docker(content: &Content, files: &ArchiveFiles, bytes: &[u8]) -> Result<Vec<ArchiveImage>> {
    let images: Vec<DockerImage> = serde_json::from_slice(bytes).context(|| DOCKER_MANIFEST)?;
    if images.len() > MAX_ENTRIES {
        return Err(Error::exhausted(format!(
            "{DOCKER_MANIFEST} has more than {MAX_ENTRIES} images"
        )));
    }
    images
        .iter()
        .map(|image| convert_docker_image(content, files, image))
        .collect()
}

fn convert_docker_image(
    content: &Content,
    files: &ArchiveFiles,
    image: &DockerImage,
) -> Result<ArchiveImage> {
    let (config, size) = files.blob(&image.config)?.clone();
    let mut layers = Vec::new();
    for path in image.layers.iter().flatten() {
        let (digest, size) = files.blob(path)?.clone();
        layers.push(Descriptor::new(media_type(content, &digest)?, digest, size));
    }
    let manifest = Manifest::new(Descriptor::new(OCI_CONFIG, config, size), layers);
    let bytes = manifest.to_bytes();
    let digest = Digest::of(&bytes);
    let mut entry = archive_image(content, digest.clone(), manifest, None)?;
    content.write_whole(&digest, &bytes)?;
    for name in image.repo_tags.iter().flatten() {
        entry.names.push(parse_tag(name)?);
    }
    Ok(entry)
}

fn media_type(content: &Content, layer: &Digest) -> Result<&'static str> {
    let mut magic = [0; MAGIC_BYTES];
    let count = read_full(&mut content.open_blob(layer)?, &mut magic)?;
    Ok(match Compression::detect(&magic[..count])? {
        Compression::None => OCI_LAYER,
        other if other.is_valid_for_layers() => other.media_type(),
        other => {
            return Err(Error::unsupported(format!(
                "layer {} uses {} compression, which registries do not accept: gzip, zstd and plain tar are supported",
                layer.short(),
                other.name()
            )));
        }
    })
}

fn archive_image(
    content: &Content,
    digest: Digest,
    manifest: Manifest,
    name: Option<Reference>,
) -> Result<ArchiveImage> {
    let id = &manifest.config.digest;
    let config = content.config(id)?;
    if config.diff_ids.len() != manifest.layers.len() {
        return Err(Error::invalid(format!(
            "image {} has {} layers, but its config lists {}",
            id.short(),
            manifest.layers.len(),
            config.diff_ids.len()
        )));
    }
    Ok(ArchiveImage {
        names: name.into_iter().collect(),
        digest,
        manifest,
        diff_ids: config.diff_ids,
    })
}

fn parse_tag(name: &str) -> Result<Reference> {
    let reference = Reference::parse(name)?;
    match (reference.tag(), reference.digest()) {
        (Some(_), None) => Ok(reference),
        _ => Err(Error::invalid(format!(
            "invalid tag `{}`: expected name:tag",
            reference.familiar()
        ))),
    }
}

fn unpack(ingest: &Ingest, image: &ArchiveImage, reports: &Reports) -> Result<()> {
    let content = ingest.store().content();
    let layers = ingest.store().layers();
    for (blob, diff_id) in image.manifest.layers.iter().zip(&image.diff_ids) {
        let line = LayerProgress::new(diff_id.short(), reports);
        if layers.contains(diff_id) {
            line.report_status("Already exists");
            continue;
        }
        let total = content.size(&blob.digest)?;
        let mut last = 0;
        let mut progress = |current: u64| {
            if current == total || current - last >= total / 50 {
                last = current;
                line.send(EXTRACTING, Some((current, total)));
            }
        };
        let source = content.open_blob(&blob.digest)?;
        layers
            .unpack(diff_id, source, &StreamMonitor::default(), &mut progress)
            .context(|| format!("layer {}", blob.digest.short()))?;
        line.report_status("Pull complete");
    }
    Ok(())
}

fn commit(ingest: &Ingest, image: &ArchiveImage, reports: &Reports) -> Result<Vec<LoadedImage>> {
    let store = ingest.store();
    let names: Vec<_> = if image.names.is_empty() {
        vec![None]
    } else {
        image.names.iter().map(Some).collect()
    };
    let mut loaded = Vec::new();
    for reference in names {
        let previous_id = reference.and_then(|name| store.id_for_tag(name));
        let committed = store.commit(
            ingest,
            &Commit::new(&image.digest, &image.manifest, reference),
        )?;
        if let (Some(name), Some(old)) = (reference, previous_id.filter(|id| *id != committed.id)) {
            // The client may have disconnected.
            let _ = reports.send(Progress::message(format!(
                "The image {} already exists, renaming the old one with ID {old} to empty string",
                name.familiar()
            )));
        }
        loaded.push(LoadedImage {
            reference: reference.cloned(),
            image: committed,
        });
    }
    Ok(loaded)
}
