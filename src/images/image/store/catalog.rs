//! The image catalog: which images exist, their names, and their blobs and layers.
//!
//! This module performs no I/O: `store` writes the whole value to disk after each change. A record lists all
//! its blobs and layers, so garbage can be found without reading any of them, and an image with a corrupt
//! config can still be removed. There are no reference counts; an object is in use if a record lists it.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use serde::{Deserialize, Serialize};

use orc_base::{Error, Kind, Result};
use orc_host::image::Removal;
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::image::Image;
use crate::store::index::StoredIndex;
use orc_registry::oci::config::ConfigFile;

const VERSION: u32 = 1;
/// The minimum length of an ID prefix. Docker accepts any length.
const MIN_ID_PREFIX: usize = 1;

/// All images of one store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Catalog {
    version: u32,
    images: BTreeMap<Digest, Record>,
    /// Indexes and artifacts that were pushed to the built-in registry.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    artifacts: BTreeMap<Reference, StoredIndex>,
}

/// One image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    /// The most recently added manifest.
    manifest: Digest,
    /// All manifests with this config, each with its layer blobs.
    manifests: BTreeMap<Digest, Vec<Digest>>,
    /// Lowest first, with the unpacked size of each.
    layers: Vec<Layer>,
    /// Each tag and the manifest that it refers to.
    references: BTreeMap<Reference, Digest>,
    /// The index of each tag that refers to a multi-platform image.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    indexes: BTreeMap<Reference, StoredIndex>,
    repo_digests: BTreeSet<Reference>,
}

/// An unpacked layer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Layer {
    pub(crate) diff_id: Digest,
    pub(crate) size_bytes: u64,
}

/// An image to add.
#[derive(Debug, Clone)]
pub(crate) struct NewImage {
    pub(crate) id: Digest,
    pub(crate) manifest: Digest,
    pub(crate) blobs: Vec<Digest>,
    pub(crate) layers: Vec<Layer>,
}

/// A snapshot of an image's record, for checks and usage reports.
#[derive(Debug, Clone)]
pub(crate) struct ImageContents {
    pub(crate) id: Digest,
    /// The most recently added manifest.
    pub(crate) manifest: Digest,
    /// Each manifest with its layer blobs.
    pub(crate) manifests: BTreeMap<Digest, Vec<Digest>>,
    pub(crate) layers: Vec<Layer>,
    /// Each tag and the manifest that it refers to.
    pub(crate) references: BTreeMap<Reference, Digest>,
    pub(crate) repo_digests: Vec<Reference>,
}

/// A reference from an image to a blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BlobRef {
    pub(crate) blob: Digest,
    pub(crate) role: Role,
    /// The manifest that references the blob. `None` for the config, which they all share.
    pub(crate) manifest: Option<Digest>,
}

/// The role of a stored object in an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Config,
    Manifest,
    /// A compressed layer.
    Blob,
    /// An unpacked layer.
    Layer,
    Download,
}

impl ImageContents {
    /// All blobs that the image references. May contain duplicates.
    pub(crate) fn blobs(&self) -> Vec<BlobRef> {
        let mut refs = vec![BlobRef {
            blob: self.id.clone(),
            role: Role::Config,
            manifest: None,
        }];
        for (manifest, layers) in &self.manifests {
            let blob_ref = |blob: &Digest, role| BlobRef {
                blob: blob.clone(),
                role,
                manifest: Some(manifest.clone()),
            };
            refs.push(blob_ref(manifest, Role::Manifest));
            refs.extend(layers.iter().map(|blob| blob_ref(blob, Role::Blob)));
        }
        refs
    }

    /// The preferred display name.
    pub(crate) fn name(&self) -> String {
        self.names().swap_remove(0)
    }

    /// All display names, the preferred one first.
    pub(crate) fn names(&self) -> Vec<String> {
        let names = self.references.keys().chain(&self.repo_digests);
        let id = self.id.short().to_owned();
        names.map(Reference::familiar).chain([id]).collect()
    }

    /// A display name that refers to this manifest, or the image's short ID if there is none.
    pub(crate) fn name_for_manifest(&self, manifest: &Digest) -> String {
        let mut tags = self
            .references
            .iter()
            .filter(|(_, target)| *target == manifest);
        let mut pulled = self.repo_digests.iter();
        let name = tags
            .next()
            .map(|(tag, _)| tag)
            .or_else(|| pulled.find(|name| name.digest() == Some(manifest)));
        name.map_or_else(|| self.id.short().to_owned(), Reference::familiar)
    }

    /// Returns the manifests that have a bad blob and an intact one to use instead, if both exist.
    pub(crate) fn broken_with_replacement(
        &self,
        is_bad: impl Fn(&Digest) -> bool,
    ) -> Option<(Vec<Digest>, Digest)> {
        let intact = |(manifest, layers): &(&Digest, &Vec<Digest>)| {
            !is_bad(manifest) && !layers.iter().any(&is_bad)
        };
        let (intact, broken): (Vec<_>, Vec<_>) = self.manifests.iter().partition(intact);
        let is_last_name = intact.iter().find(|(digest, _)| **digest == self.manifest);
        let (replacement, _) = is_last_name.or(intact.first())?;
        let broken: Vec<_> = broken
            .into_iter()
            .map(|(digest, _)| digest.clone())
            .collect();
        (!broken.is_empty() && !is_bad(&self.id)).then(|| (broken, (*replacement).clone()))
    }
}

/// The image that a name resolved to, and how it matched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ImageMatch {
    Tag(Digest, Reference),
    /// By repo digest.
    RepoDigest(Digest, Reference),
    /// By ID or ID prefix.
    Id(Digest),
}

impl ImageMatch {
    pub(crate) fn id(&self) -> &Digest {
        match self {
            Self::Tag(id, _) | Self::RepoDigest(id, _) | Self::Id(id) => id,
        }
    }
}

impl Default for Catalog {
    fn default() -> Self {
        Self {
            version: VERSION,
            images: BTreeMap::new(),
            artifacts: BTreeMap::new(),
        }
    }
}

impl Catalog {
    /// Rejects a catalog written in a newer format.
    pub(crate) fn check(&self) -> Result<()> {
        match self.version {
            VERSION => Ok(()),
            newer => Err(Error::unsupported(format!(
                "unsupported image store format {newer}: this version of orc supports format {VERSION}; upgrade orc"
            ))),
        }
    }

    pub(crate) fn ids(&self) -> Vec<Digest> {
        self.images.keys().cloned().collect()
    }

    /// Returns the parts of every image.
    pub(crate) fn image_contents(&self) -> Vec<ImageContents> {
        let parts = |(id, record): (&Digest, &Record)| ImageContents {
            id: id.clone(),
            manifest: record.manifest.clone(),
            manifests: record.manifests.clone(),
            layers: record.layers.clone(),
            references: record.references.clone(),
            repo_digests: record.repo_digests.iter().cloned().collect(),
        };
        self.images.iter().map(parts).collect()
    }

    /// The image `id`, given its parsed config.
    pub(crate) fn image(&self, id: &Digest, file: ConfigFile) -> Result<Image> {
        let record = self.record(id)?;
        let layer_sizes: Vec<u64> = record.layers.iter().map(|layer| layer.size_bytes).collect();
        Ok(Image {
            id: id.clone(),
            manifest: record.manifest.clone(),
            references: record.references.keys().cloned().collect(),
            repo_digests: record
                .repo_digests
                .iter()
                .map(Reference::familiar)
                .collect(),
            created: file.created,
            size_bytes: layer_sizes.iter().sum(),
            architecture: file.architecture,
            os: file.os,
            variant: file.variant,
            author: file.author,
            config: file.config,
            layers: file.diff_ids,
            layer_sizes,
            history: file.history,
        })
    }

    /// The diff IDs of an image, lowest first.
    pub(crate) fn layers(&self, id: &Digest) -> Result<Vec<Digest>> {
        let layers = &self.record(id)?.layers;
        Ok(layers.iter().map(|layer| layer.diff_id.clone()).collect())
    }

    /// The manifest that a matched name refers to.
    pub(crate) fn manifest(&self, found: &ImageMatch) -> Result<Digest> {
        let record = self.record(found.id())?;
        let named = match found {
            ImageMatch::Tag(_, reference) => record.references.get(reference),
            ImageMatch::RepoDigest(_, reference) => reference
                .digest()
                .filter(|digest| record.manifests.contains_key(*digest)),
            ImageMatch::Id(_) => None,
        };
        Ok(named.unwrap_or(&record.manifest).clone())
    }

    /// The ID of the image with this tag.
    pub(crate) fn id_for_tag(&self, reference: &Reference) -> Option<&Digest> {
        let mut images = self.images.iter();
        images
            .find(|(_, record)| record.references.contains_key(reference))
            .map(|(id, _)| id)
    }

    /// The manifest that a tag refers to.
    pub(crate) fn manifest_for_tag(&self, tag: &Reference) -> Option<&Digest> {
        let mut images = self.images.values();
        let image = images.find_map(|record| record.references.get(tag));
        image.or_else(|| Some(&self.artifacts.get(tag)?.descriptor.digest))
    }

    pub(crate) fn artifacts(&self) -> &BTreeMap<Reference, StoredIndex> {
        &self.artifacts
    }

    /// Assigns a name to an artifact, or removes it with `None`. Returns whether an artifact had the name.
    pub(crate) fn set_artifact(&mut self, name: &Reference, artifact: Option<StoredIndex>) -> bool {
        let Some(artifact) = artifact else {
            return self.artifacts.remove(name).is_some();
        };
        for record in self.images.values_mut() {
            record.references.remove(name);
            record.indexes.remove(name);
        }
        self.artifacts.insert(name.clone(), artifact).is_some()
    }

    /// The index of a tag that names a multi-platform image.
    pub(crate) fn index_for_tag(&self, tag: &Reference) -> Option<&StoredIndex> {
        let mut images = self.images.values();
        images.find_map(|record| record.indexes.get(tag))
    }

    /// Sets or clears the index of a tag, if the tag exists.
    pub(crate) fn set_index(&mut self, tag: &Reference, index: Option<StoredIndex>) {
        let mut images = self.images.values_mut();
        if let Some(record) = images.find(|record| record.references.contains_key(tag)) {
            record.indexes.remove(tag);
            record
                .indexes
                .extend(index.map(|index| (tag.clone(), index)));
        }
    }

    /// All tags of images and artifacts.
    pub(crate) fn tags(&self) -> impl Iterator<Item = &Reference> {
        self.images
            .values()
            .flat_map(|record| record.references.keys())
            .chain(self.artifacts.keys().filter(|name| name.digest().is_none()))
    }

    /// Whether this is the manifest of some image.
    pub(crate) fn has_manifest(&self, digest: &Digest) -> bool {
        let mut images = self.images.values();
        images.any(|record| record.manifests.contains_key(digest))
    }

    /// Whether an image or artifact references this blob.
    pub(crate) fn has_blob(&self, digest: &Digest) -> bool {
        let in_record = |record: &Record| {
            let mut manifests = record.manifests.iter();
            manifests.any(|(manifest, layers)| manifest == digest || layers.contains(digest))
        };
        let mut artifacts = self.artifacts.values();
        self.images.contains_key(digest)
            || self.images.values().any(in_record)
            || artifacts.any(|artifact| artifact.blobs.contains_key(digest))
    }

    /// The blobs and layers referenced by any image or artifact.
    pub(crate) fn referenced(&self) -> (HashSet<Digest>, HashSet<Digest>) {
        let (mut blobs, mut layers) = (HashSet::new(), HashSet::new());
        for (id, record) in &self.images {
            blobs.insert(id.clone());
            blobs.extend(record.manifests.keys().cloned());
            blobs.extend(record.manifests.values().flatten().cloned());
            let indexes = record.indexes.values();
            blobs.extend(indexes.flat_map(|index| index.blobs.keys().cloned()));
            layers.extend(record.layers.iter().map(|layer| layer.diff_id.clone()));
        }
        let artifacts = self.artifacts.values();
        blobs.extend(artifacts.flat_map(|artifact| artifact.blobs.keys().cloned()));
        (blobs, layers)
    }

    /// Adds an untagged image, or another manifest to an existing image.
    pub(crate) fn add(&mut self, image: NewImage) {
        let record = self.images.entry(image.id).or_insert_with(|| Record {
            manifest: image.manifest.clone(),
            manifests: BTreeMap::new(),
            layers: image.layers,
            references: BTreeMap::new(),
            indexes: BTreeMap::new(),
            repo_digests: BTreeSet::new(),
        });
        record.manifest = image.manifest.clone();
        record.manifests.insert(image.manifest, image.blobs);
    }

    /// Removes manifests from an image and points their tags at `replacement`.
    pub(crate) fn replace_manifests(
        &mut self,
        id: &Digest,
        removed: &[Digest],
        replacement: &Digest,
    ) {
        let Some(record) = self.images.get_mut(id) else {
            return;
        };
        record
            .manifests
            .retain(|digest, _| !removed.contains(digest));
        let pointers = record.references.values_mut().chain([&mut record.manifest]);
        for digest in pointers.filter(|digest| removed.contains(digest)) {
            *digest = replacement.clone();
        }
    }

    /// Tags an image. Returns the ID of the image that had the tag before, if it was a different one.
    pub(crate) fn tag(
        &mut self,
        id: &Digest,
        reference: &Reference,
        manifest: &Digest,
    ) -> Result<Option<Digest>> {
        if reference.tag().is_none() || reference.digest().is_some() {
            return Err(Error::invalid(format!(
                "refusing to create a tag with a digest reference: {}",
                reference.familiar()
            )));
        }
        self.record(id)?;
        self.artifacts.remove(reference);
        let previous = self.id_for_tag(reference).cloned();
        if let Some(record) = previous.as_ref().and_then(|old| self.images.get_mut(old)) {
            record.references.remove(reference);
            record.indexes.remove(reference);
        }
        if let Some(record) = self.images.get_mut(id) {
            record
                .references
                .insert(reference.clone(), manifest.clone());
        }
        Ok(previous.filter(|old| old != id))
    }

    /// Records a repo digest for an image.
    pub(crate) fn add_repo_digest(&mut self, id: &Digest, reference: Reference) {
        if let Some(record) = self.images.get_mut(id) {
            record.repo_digests.insert(reference);
        }
    }

    /// Finds an image by tag, `name@digest`, ID or ID prefix.
    pub(crate) fn find(&self, name: &str) -> Result<ImageMatch> {
        orc_notation::reference::refuse_login(name)?;
        if let Some(id) = self.by_digest(name) {
            return Ok(ImageMatch::Id(id));
        }
        let reference = Reference::parse(name).ok();
        if let Some(found) = reference
            .as_ref()
            .and_then(|reference| self.by_reference(reference))
        {
            return Ok(found);
        }
        if let Some(found) = self.by_short_id(name)? {
            return Ok(found);
        }
        let display_name = reference.map_or_else(
            || name.escape_debug().take(200).collect(),
            |reference| reference.familiar(),
        );
        Err(Error::not_found(format!("No such image: {display_name}")))
    }

    fn by_digest(&self, name: &str) -> Option<Digest> {
        let digest = match name.contains(':') {
            true => Digest::parse(name),
            false => Digest::parse(&format!("sha256:{name}")),
        };
        let digest = digest.ok()?;
        if self.images.contains_key(&digest) {
            return Some(digest);
        }
        let mut images = self.images.iter();
        images
            .find(|(_, record)| record.manifests.contains_key(&digest))
            .map(|(id, _)| id.clone())
    }

    fn by_reference(&self, reference: &Reference) -> Option<ImageMatch> {
        if let Some(digest) = reference.digest() {
            let wanted = reference.with_digest(digest.clone());
            let mut images = self.images.iter();
            let (id, _) = images.find(|(_, record)| record.repo_digests.contains(&wanted))?;
            return Some(ImageMatch::RepoDigest(id.clone(), wanted));
        }
        let id = self.id_for_tag(reference)?;
        Some(ImageMatch::Tag(id.clone(), reference.clone()))
    }

    fn by_short_id(&self, name: &str) -> Result<Option<ImageMatch>> {
        let short = name.strip_prefix("sha256:").unwrap_or(name);
        let is_hex = short
            .bytes()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        if short.len() < MIN_ID_PREFIX || !is_hex {
            return Ok(None);
        }
        let mut matching = self.images.keys().filter(|id| id.hex().starts_with(short));
        match (matching.next(), matching.next()) {
            (None, _) => Ok(None),
            (Some(id), None) => Ok(Some(ImageMatch::Id(id.clone()))),
            (Some(_), Some(_)) => Err(Error::invalid(format!(
                "image ID `{short}` is ambiguous: use a longer prefix"
            ))),
        }
    }

    /// Removes a name from an image, or all its names if it is specified by ID. Removes the image itself once
    /// it has no names and no container uses it.
    pub(crate) fn remove(
        &mut self,
        name: &str,
        force: bool,
        in_use: &dyn Fn(&Digest) -> Option<String>,
    ) -> Result<Vec<Removal>> {
        let found = self.find(name)?;
        let record = self.record(found.id())?;
        let user = in_use(found.id());
        let removed = record.names_to_remove(&found);
        if !force {
            record.check_removable(&found, &removed, user.as_deref())?;
        }
        let id = found.id().clone();
        let is_last_name = removed.len() == record.name_count();
        let mut removals: Vec<_> = removed
            .iter()
            .map(|name| Removal::Untagged(name.familiar()))
            .collect();
        if let Some(record) = self.images.get_mut(&id) {
            record.references.retain(|name, _| !removed.contains(name));
            record.indexes.retain(|name, _| !removed.contains(name));
            record.repo_digests.retain(|name| !removed.contains(name));
        }
        if is_last_name && user.is_none() {
            self.images.remove(&id);
            removals.push(Removal::Deleted(id.to_string()));
        }
        Ok(removals)
    }

    fn record(&self, id: &Digest) -> Result<&Record> {
        self.images
            .get(id)
            .ok_or_else(|| Error::not_found(format!("No such image: {id}")))
    }
}

impl Record {
    fn name_count(&self) -> usize {
        self.references.len() + self.repo_digests.len()
    }

    /// The names to remove for this match. As in Docker, removing a repository's last tag also removes its
    /// repo digests.
    fn names_to_remove(&self, found: &ImageMatch) -> Vec<Reference> {
        let all = self.references.keys().chain(&self.repo_digests);
        match found {
            ImageMatch::Id(_) => all.cloned().collect(),
            ImageMatch::RepoDigest(_, reference) => vec![reference.clone()],
            ImageMatch::Tag(_, reference) => {
                let same = |other: &&Reference| other.name() == reference.name();
                match self.references.keys().filter(same).count() {
                    1 => all.filter(same).cloned().collect(),
                    _ => vec![reference.clone()],
                }
            }
        }
    }

    fn check_removable(
        &self,
        found: &ImageMatch,
        removed: &[Reference],
        user: Option<&str>,
    ) -> Result<()> {
        let short = found.id().short();
        let text = match (found, user) {
            (ImageMatch::Id(_), _) if self.has_several_names() => format!(
                "conflict: unable to delete {short} (must be forced) - image is referenced in multiple repositories"
            ),
            (ImageMatch::Id(_), Some(user)) => format!(
                "conflict: unable to delete {short} (must be forced) - image is being used by stopped container {user}"
            ),
            (ImageMatch::Tag(_, name) | ImageMatch::RepoDigest(_, name), Some(user))
                if removed.len() == self.name_count() =>
            {
                format!(
                    "conflict: unable to remove repository reference \"{}\" (must force) - container {user} is using its referenced image {short}",
                    name.familiar()
                )
            }
            _ => return Ok(()),
        };
        Err(Error::new(Kind::Conflict, text))
    }

    fn has_several_names(&self) -> bool {
        let names = self.references.keys().chain(&self.repo_digests);
        let repositories: BTreeSet<_> = names.map(Reference::name).collect();
        self.references.len() > 1 || repositories.len() > 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(text: &str) -> Digest {
        Digest::of(text.as_bytes())
    }

    fn reference(text: &str) -> Reference {
        Reference::parse(text).unwrap()
    }

    fn add(catalog: &mut Catalog, image: &str, names: &[&str]) -> Digest {
        let (id, manifest) = (digest(image), digest(&format!("{image} manifest")));
        catalog.add(NewImage {
            id: id.clone(),
            manifest: manifest.clone(),
            blobs: vec![digest(&format!("{image} blob"))],
            layers: vec![Layer {
                diff_id: digest("shared"),
                size_bytes: 7,
            }],
        });
        for name in names {
            match reference(name) {
                parsed if parsed.digest().is_some() => catalog.add_repo_digest(&id, parsed),
                parsed => {
                    catalog.tag(&id, &parsed, &manifest).unwrap();
                }
            }
        }
        id
    }

    fn unused(_: &Digest) -> Option<String> {
        None
    }

    fn used_by_web(_: &Digest) -> Option<String> {
        Some("web-1".into())
    }

    fn untagged(removals: &[Removal]) -> Vec<String> {
        let name = |removal: &Removal| match removal {
            Removal::Untagged(name) => name.clone(),
            Removal::Deleted(id) => format!("-{}", Digest::parse(id).unwrap().short()),
        };
        removals.iter().map(name).collect()
    }

    #[test]
    fn finds_by_every_name() {
        let mut catalog = Catalog::default();
        let pulled = format!("busybox@{}", digest("a manifest"));
        let id = add(
            &mut catalog,
            "a",
            &["busybox", "localhost:5000/x:1", &pulled],
        );
        for name in [
            "busybox",
            "busybox:latest",
            "docker.io/library/busybox",
            "localhost:5000/x:1",
            &pulled,
            id.as_str(),
            id.hex(),
            id.short(),
            &id.hex()[..1],
            &format!("sha256:{}", id.short()),
            digest("a manifest").as_str(),
        ] {
            assert_eq!(*catalog.find(name).unwrap().id(), id, "{name}");
        }
        for name in ["busybox:1", "nope", "../x", "", "UPPER", "x\ny"] {
            let error = catalog.find(name).unwrap_err();
            assert_eq!(error.kind(), Kind::NotFound, "{name}");
            assert!(!error.to_string().contains('\n'));
        }
        let error = catalog.find("nope").unwrap_err().to_string();
        assert_eq!(error, "No such image: nope:latest");
    }

    #[test]
    fn an_ambiguous_id_is_refused_and_a_name_wins() {
        let mut catalog = Catalog::default();
        let ids: Vec<_> = (0..40)
            .map(|n| add(&mut catalog, &n.to_string(), &[]))
            .collect();
        let is_ambiguous = |c: &char| ids.iter().filter(|id| id.hex().starts_with(*c)).count() > 1;
        let short = "0123456789abcdef"
            .chars()
            .find(is_ambiguous)
            .unwrap()
            .to_string();
        assert_eq!(catalog.find(&short).unwrap_err().kind(), Kind::Invalid);
        let named = add(&mut catalog, "named", &[&short]);
        assert_eq!(*catalog.find(&short).unwrap().id(), named);
    }

    #[test]
    fn moving_a_tag_untags_the_old_image() {
        let mut catalog = Catalog::default();
        let old = add(&mut catalog, "old", &["app:1"]);
        let new = add(&mut catalog, "new", &[]);
        let moved = catalog.tag(&new, &reference("app:1"), &digest("new manifest"));
        assert_eq!(moved.unwrap(), Some(old.clone()));
        assert!(catalog.record(&old).unwrap().references.is_empty());
        let again = catalog.tag(&new, &reference("app:1"), &digest("new manifest"));
        assert_eq!(again.unwrap(), None);
        let pinned = reference(&format!("app@{old}"));
        assert!(catalog.tag(&new, &pinned, &old).is_err());
    }

    #[test]
    fn removing_last_tag_deletes_image() {
        let mut catalog = Catalog::default();
        let id = add(&mut catalog, "a", &["app:1", "app:2"]);
        let first = catalog.remove("app:1", false, &used_by_web).unwrap();
        assert_eq!(untagged(&first), ["app:1"]);
        let is_last_name = catalog.remove("app:2", false, &unused).unwrap();
        assert_eq!(
            untagged(&is_last_name),
            ["app:2".into(), format!("-{}", id.short())]
        );
        assert_eq!(catalog, Catalog::default());
    }

    #[test]
    fn removing_last_tag_removes_repo_digests() {
        let mut catalog = Catalog::default();
        let (same_repo, other_repo) = (
            format!("app@{}", digest("m")),
            format!("other@{}", digest("m")),
        );
        add(&mut catalog, "a", &["app:1", &same_repo, &other_repo]);
        let removed = catalog.remove("app:1", false, &unused).unwrap();
        assert_eq!(untagged(&removed), ["app:1", &same_repo]);
        let removed = catalog.remove(&other_repo, false, &unused).unwrap();
        assert_eq!(removed.len(), 2);
    }

    #[test]
    fn conflict_messages_match_docker() {
        let mut catalog = Catalog::default();
        let id = add(&mut catalog, "a", &["app:1"]);
        let short = id.short().to_owned();
        let refuse = |catalog: &mut Catalog, name: &str, user| {
            let error = catalog.remove(name, false, user).unwrap_err();
            assert_eq!(error.kind(), Kind::Conflict);
            error.to_string()
        };
        assert_eq!(
            refuse(&mut catalog, "app:1", &used_by_web),
            format!(
                "conflict: unable to remove repository reference \"app:1\" (must force) - container web-1 is using its referenced image {short}"
            )
        );
        assert_eq!(
            refuse(&mut catalog, &short, &used_by_web),
            format!(
                "conflict: unable to delete {short} (must be forced) - image is being used by stopped container web-1"
            )
        );
        add(&mut catalog, "a", &["b:1"]);
        assert_eq!(
            refuse(&mut catalog, &short, &unused),
            format!(
                "conflict: unable to delete {short} (must be forced) - image is referenced in multiple repositories"
            )
        );
    }

    #[test]
    fn force_untags_but_keeps_image_in_use() {
        let mut catalog = Catalog::default();
        let id = add(&mut catalog, "a", &["app:1", "b:1"]);
        let removed = catalog.remove(id.short(), true, &used_by_web).unwrap();
        assert_eq!(untagged(&removed), ["app:1", "b:1"]);
        let removed = catalog.remove(id.short(), true, &unused).unwrap();
        assert_eq!(removed, [Removal::Deleted(id.to_string())]);
    }

    #[test]
    fn shared_layer_stays_referenced() {
        let mut catalog = Catalog::default();
        add(&mut catalog, "a", &["a"]);
        add(&mut catalog, "b", &["b"]);
        catalog.remove("a", false, &unused).unwrap();
        let (blobs, layers) = catalog.referenced();
        assert_eq!(layers, HashSet::from([digest("shared")]));
        assert!(blobs.contains(&digest("b manifest")) && !blobs.contains(&digest("a blob")));
    }

    #[test]
    fn round_trips_and_rejects_newer_format() {
        let mut catalog = Catalog::default();
        add(&mut catalog, "a", &["a", &format!("a@{}", digest("m"))]);
        let text = serde_json::to_string(&catalog).unwrap();
        assert_eq!(serde_json::from_str::<Catalog>(&text).unwrap(), catalog);
        catalog.check().unwrap();
        let newer: Catalog = serde_json::from_str(&text.replacen(":1", ":2", 1)).unwrap();
        assert_eq!(newer.check().unwrap_err().kind(), Kind::Unsupported);
    }
}
