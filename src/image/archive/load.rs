//! An archive of images comes in: what Docker, Podman, skopeo or orc saved, plain or compressed.
//!
//! Everything in it is foreign. First all its files become blobs under digests of their own bytes, so
//! nothing in the archive is ever a path on this machine; then the images it describes are looked up
//! among them, unpacked, and only when all are whole do they become visible. A name that another image
//! has moves over, and that is said.

use std::collections::HashMap;
use std::io::{Read, Write};

use orc_base::{Context, Error, Result};
use orc_host::image::Progress;
use orc_spec::digest::Digest;
use orc_spec::reference::Reference;

use crate::archive::layout::{
    Annotated, DOCKER_MANIFEST, DOCKER_REPOSITORIES, DockerImage, OCI_INDEX, OCI_LAYOUT,
};
use crate::image::Image;
use crate::store::content::Content;
use crate::store::{Commit, Ingest};
use crate::transfer::relay::Line;
use orc_archive::compression::{Compression, MAGIC_BYTES};
use orc_archive::entry::EntryKind;
use orc_archive::limits::Limits;
use orc_archive::linux::path::{self, EntryPath};
use orc_archive::reader::Reader;
use orc_archive::stream::{self, Watch, read_full};
use orc_host::progress::{EXTRACTING, Reports};
use orc_registry::oci::manifest::{
    self, Descriptor, Document, MAX_DOCUMENT_BYTES, MAX_ENTRIES, Manifest, OCI_CONFIG, OCI_LAYER,
};
use orc_registry::oci::platform::Platform;

/// The most files an archive of images may have.
const MAX_FILES: usize = 20_000;
/// How often a link in an archive may lead to another link.
const MAX_LINKS: usize = 8;

/// An image that came in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loaded {
    /// The name it got, if the archive has one for it.
    pub reference: Option<Reference>,
    /// The image.
    pub image: Image,
}

/// Takes in all images of `tar`. Blocks.
pub(crate) fn load(
    ingest: &Ingest,
    tar: impl Read + Send,
    reports: &Reports,
) -> Result<Vec<Loaded>> {
    let limits = ingest.store().layers().limits;
    let files = read(ingest.store().content(), tar, limits).context(|| "load the archive")?;
    let images = describe(ingest.store().content(), &files).context(|| "load the archive")?;
    for image in &images {
        unpack(ingest, image, reports).context(|| format!("load {}", image.shown()))?;
    }
    let mut loaded = Vec::new();
    for image in &images {
        loaded.extend(commit(ingest, image, reports)?);
    }
    Ok(loaded)
}

/// What an archive holds.
#[derive(Debug, Default)]
struct Files {
    /// The documents that describe the rest, by name.
    documents: HashMap<String, Vec<u8>>,
    /// All other files: the digests and sizes of their bytes, by path.
    blobs: HashMap<Vec<u8>, (Digest, u64)>,
    /// Links between files, by path.
    links: HashMap<Vec<u8>, Vec<u8>>,
}

/// Keeps every file of the archive.
fn read(content: &Content, tar: impl Read + Send, limits: Limits) -> Result<Files> {
    let watch = Watch::default();
    let (files, _) = stream::with_uncompressed(tar, &limits, &watch, |stream| {
        let mut reader = Reader::new(stream);
        let mut files = Files::default();
        let mut count = 0;
        while let Some(entry) = reader.next_entry()? {
            count += 1;
            if count > MAX_FILES {
                return Err(Error::exhausted(format!(
                    "the archive has more than {MAX_FILES} files"
                )));
            }
            let kept = keep(content, &mut files, &entry.name, &entry.kind, &mut reader);
            kept.context(|| format!("archive entry {}", path::shown(&entry.name)))?;
        }
        match reader.has_end_marker() {
            true => Ok(files),
            false => Err(Error::invalid(
                "missing end-of-archive marker: the archive is truncated",
            )),
        }
    })?;
    Ok(files)
}

fn keep(
    content: &Content,
    files: &mut Files,
    name: &[u8],
    kind: &EntryKind,
    reader: &mut Reader<impl std::io::BufRead>,
) -> Result<()> {
    let path = match path::place(name)? {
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
            let target = beside(&path, target)?;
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
    reader.data(&mut |piece| {
        bytes.extend_from_slice(piece);
        Ok(())
    })?;
    Ok(bytes)
}

fn read_blob(
    content: &Content,
    reader: &mut Reader<impl std::io::BufRead>,
) -> Result<(Digest, u64)> {
    let mut incoming = content.incoming()?;
    reader.data(&mut |piece| Ok(incoming.write_all(piece)?))?;
    content.keep(incoming)
}

/// The path that a symbolic link at `path` means: old archives share layers like this.
fn beside(path: &[u8], target: &[u8]) -> Result<Vec<u8>> {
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

impl Files {
    /// The bytes of a path that a document names.
    fn blob(&self, path: &str) -> Result<&(Digest, u64)> {
        let missing = || {
            Error::invalid(format!(
                "{} not found in the archive",
                path::shown(path.as_bytes())
            ))
        };
        let EntryPath::File(clean) = path::place(path.as_bytes())? else {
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

/// An image that the archive describes.
#[derive(Debug)]
struct Described {
    names: Vec<Reference>,
    digest: Digest,
    manifest: Manifest,
    diff_ids: Vec<Digest>,
}

impl Described {
    fn shown(&self) -> String {
        let name = self.names.first().map(Reference::familiar);
        name.unwrap_or_else(|| self.manifest.config.digest.short().into())
    }
}

fn describe(content: &Content, files: &Files) -> Result<Vec<Described>> {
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

/// The images of an OCI layout. Entries with the same digest are one image with several names.
fn from_index(content: &Content, bytes: &[u8]) -> Result<Vec<Described>> {
    let document = Document::parse(bytes, &[]).context(|| OCI_INDEX)?;
    let Document::Index(index) = document else {
        return Err(Error::invalid(format!("{OCI_INDEX} is not an image index")));
    };
    let names: Annotated = serde_json::from_slice(bytes).context(|| OCI_INDEX)?;
    let mut images: Vec<Described> = Vec::new();
    for (position, descriptor) in index.manifests.iter().enumerate() {
        let name = names.manifests.get(position).and_then(|one| one.name());
        let name = name.map(tag).transpose()?;
        let (digest, manifest) = manifest::resolve(descriptor, &Platform::host(), |digest| {
            let bytes = content.read(digest, MAX_DOCUMENT_BYTES);
            bytes.context(|| format!("manifest {}", digest.short()))
        })?;
        if let Some(image) = images.iter_mut().find(|image| image.digest == digest) {
            image.names.extend(name);
            continue;
        }
        manifest::require_image(&manifest)?;
        images.push(described(content, digest, manifest, name)?);
    }
    Ok(images)
}

/// The images of Docker's own format, which has no manifests: they get new ones.
fn from_docker(content: &Content, files: &Files, bytes: &[u8]) -> Result<Vec<Described>> {
    let images: Vec<DockerImage> = serde_json::from_slice(bytes).context(|| DOCKER_MANIFEST)?;
    if images.len() > MAX_ENTRIES {
        return Err(Error::exhausted(format!(
            "{DOCKER_MANIFEST} has more than {MAX_ENTRIES} images"
        )));
    }
    images
        .iter()
        .map(|image| one_of_docker(content, files, image))
        .collect()
}

fn one_of_docker(content: &Content, files: &Files, image: &DockerImage) -> Result<Described> {
    let (config, size) = files.blob(&image.config)?.clone();
    let mut layers = Vec::new();
    for path in image.layers.iter().flatten() {
        let (digest, size) = files.blob(path)?.clone();
        layers.push(Descriptor::new(media_type(content, &digest)?, digest, size));
    }
    let manifest = Manifest::new(Descriptor::new(OCI_CONFIG, config, size), layers);
    let bytes = manifest.to_bytes();
    let digest = Digest::of(&bytes);
    let mut described = described(content, digest.clone(), manifest, None)?;
    content.write_whole(&digest, &bytes)?;
    for name in image.repo_tags.iter().flatten() {
        described.names.push(tag(name)?);
    }
    Ok(described)
}

fn media_type(content: &Content, layer: &Digest) -> Result<&'static str> {
    let mut start = [0; MAGIC_BYTES];
    let count = read_full(&mut content.open_blob(layer)?, &mut start)?;
    Ok(match Compression::detect(&start[..count])? {
        Compression::None => OCI_LAYER,
        other if other.is_of_layers() => other.media_type(),
        other => {
            return Err(Error::unsupported(format!(
                "layer {} uses {} compression, which registries do not accept: gzip, zstd and plain tar are supported",
                layer.short(),
                other.name()
            )));
        }
    })
}

fn described(
    content: &Content,
    digest: Digest,
    manifest: Manifest,
    name: Option<Reference>,
) -> Result<Described> {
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
    Ok(Described {
        names: name.into_iter().collect(),
        digest,
        manifest,
        diff_ids: config.diff_ids,
    })
}

fn tag(name: &str) -> Result<Reference> {
    let reference = Reference::parse(name)?;
    match (reference.tag(), reference.digest()) {
        (Some(_), None) => Ok(reference),
        _ => Err(Error::invalid(format!(
            "invalid tag `{}`: expected name:tag",
            reference.familiar()
        ))),
    }
}

fn unpack(ingest: &Ingest, image: &Described, reports: &Reports) -> Result<()> {
    let content = ingest.store().content();
    let layers = ingest.store().layers();
    for (blob, diff_id) in image.manifest.layers.iter().zip(&image.diff_ids) {
        let line = Line::new(diff_id.short(), reports);
        if layers.contains(diff_id) {
            line.phase("Already exists");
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
            .unpack(diff_id, source, &Watch::default(), &mut progress)
            .context(|| format!("layer {}", blob.digest.short()))?;
        line.phase("Pull complete");
    }
    Ok(())
}

fn commit(ingest: &Ingest, image: &Described, reports: &Reports) -> Result<Vec<Loaded>> {
    let store = ingest.store();
    let names: Vec<_> = if image.names.is_empty() {
        vec![None]
    } else {
        image.names.iter().map(Some).collect()
    };
    let mut loaded = Vec::new();
    for reference in names {
        let before = reference.and_then(|name| store.tagged(name));
        let made = store.commit(
            ingest,
            &Commit::new(&image.digest, &image.manifest, reference),
        )?;
        if let (Some(name), Some(old)) = (reference, before.filter(|id| *id != made.id)) {
            // The client may have disconnected.
            let _ = reports.send(Progress::message(format!(
                "The image {} already exists, renaming the old one with ID {old} to empty string",
                name.familiar()
            )));
        }
        loaded.push(Loaded {
            reference: reference.cloned(),
            image: made,
        });
    }
    Ok(loaded)
}
