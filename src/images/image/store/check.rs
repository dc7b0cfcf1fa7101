//! Verifies the image store and repairs what it can.
//!
//! The check reads the catalog, hashes all blobs, downloads corrupt ones again, verifies configs and
//! manifests, and finally unpacks each layer again and compares it file by file.
//!
//! Garbage collection is suspended while it runs. Each problem is reported with the images that it affects. A
//! repair takes its data from a registry known to have it, or from the layer's blob. An unused image that
//! cannot be repaired is removed and reported. Container and user data are never touched.

use std::collections::{BTreeMap, BTreeSet};
use std::io::BufReader;
use std::sync::Arc;

use orc_base::clock::SystemClock;
use orc_base::{Clock, Error, Kind, Result};
use orc_host::storage::CheckOutcome::{Removed, Repaired, Unresolved};
use orc_host::storage::{CheckFinding, CheckOptions, CheckOutcome, CheckReport};
use orc_notation::digest::Digest;

use crate::store::catalog::{BlobRef, ImageContents, Role};
use crate::store::compare;
use crate::store::{Ingest, Store};
use crate::transfer::refetch::{BadBlob, fetch_again};
use orc_archive::pipe::blocking;
use orc_archive::stream::StreamMonitor;
use orc_registry::client::http::HttpClient;

const CHUNK_BYTES: usize = 1 << 20;
/// The values of [`CheckFinding::kind`], in the order of the report.
const FINDING_KINDS: [&str; 7] = [
    "catalog", "blob", "manifest", "config", "layer", "cache", "download",
];

/// A container that uses an image.
#[derive(Debug, Clone)]
pub struct ImageUser {
    pub name: String,
    /// The image ID.
    pub image: String,
    /// The container's root filesystem is mounted.
    pub is_running: bool,
}

/// Checks the whole store.
pub(crate) async fn check(
    http: &Arc<HttpClient>,
    store: &Store,
    options: CheckOptions,
    users: Vec<ImageUser>,
) -> Result<CheckReport> {
    let ingest = store.begin_ingest();
    ingest.mark_finished();
    let inner = ingest.clone();
    let (mut report, mut bad) = blocking(move || {
        let mut checker = Checker::new(&inner, options, &[]);
        checker.check_catalog()?;
        let bad = checker.check_blobs()?;
        Ok((checker.report, bad))
    })
    .await?;
    if options.repair {
        fetch_again(http, store, &mut bad).await?;
    }
    let inner = ingest.clone();
    report = blocking(move || {
        let mut checker = Checker::new(&inner, options, &users);
        checker.report = report;
        checker.report_bad_blobs(&bad)?;
        let documents = checker.check_documents(&bad)?;
        let layers = checker.check_layers(&bad)?;
        checker.check_unreferenced()?;
        checker.remove_unrepairable(&documents.into_iter().chain(layers).collect())?;
        let rank =
            |finding: &CheckFinding| FINDING_KINDS.iter().position(|part| *part == finding.kind);
        checker
            .report
            .findings
            .sort_by_key(|finding| (rank(finding), finding.name.clone()));
        Ok(checker.report)
    })
    .await?;
    ingest.end().await;
    Ok(report)
}

struct Checker<'a> {
    ingest: &'a Ingest,
    store: &'a Store,
    options: CheckOptions,
    users: &'a [ImageUser],
    images: Vec<ImageContents>,
    /// Blobs of manifests that were removed during the repair. They have been reported, so they are not
    /// reported again as unreferenced.
    reported_blobs: BTreeSet<String>,
    report: CheckReport,
}

impl<'a> Checker<'a> {
    fn new(ingest: &'a Ingest, options: CheckOptions, users: &'a [ImageUser]) -> Self {
        let store = ingest.store();
        Self {
            ingest,
            store,
            options,
            users,
            images: store.image_contents(),
            reported_blobs: BTreeSet::new(),
            report: CheckReport::default(),
        }
    }

    fn add_finding(
        &mut self,
        kind: &str,
        name: impl Into<String>,
        problem: impl Into<String>,
    ) -> &mut CheckFinding {
        let note = "run `orc system check --repair` to fix it";
        self.report
            .findings
            .push(CheckFinding::new(kind, name, problem, note));
        self.report.findings.last_mut().expect("it was just pushed")
    }

    /// Checks the catalog. Corrupt files were handled when the store was opened, and are only reported here.
    fn check_catalog(&mut self) -> Result<()> {
        self.report.images = self.images.len() as u64;
        if let Some(path) = self.store.damaged_catalog() {
            let repair = self.options.repair;
            if repair {
                orc_base::fs::remove_file(&path)?;
            }
            let problem = "the image catalog was corrupt at daemon startup and was rebuilt from its backup or from the blobs";
            let finding = self.add_finding("catalog", path.display().to_string(), problem);
            if repair {
                finding.resolve(Removed, "the corrupt file was removed");
            } else {
                finding.note = "run `orc system check --repair` to remove the corrupt file".into();
            }
        }
        for problem in self.store.metadata_problems(self.options.repair)? {
            let repair = self.options.repair;
            let finding = self.add_finding("catalog", problem.0, problem.1);
            if repair {
                finding.resolve(Repaired, "rewritten");
            }
        }
        Ok(())
    }

    /// Hashes every blob that an image references.
    fn check_blobs(&mut self) -> Result<Vec<BadBlob>> {
        let mut referenced: BTreeMap<Digest, Vec<(BlobRef, ImageContents)>> = BTreeMap::new();
        for image in &self.images {
            for blob_ref in image.blobs() {
                let entry = referenced.entry(blob_ref.blob.clone()).or_default();
                entry.push((blob_ref, image.clone()));
            }
        }
        let mut bad = Vec::new();
        for (digest, refs) in referenced {
            self.report.blobs += 1;
            if let Some(problem) = self.blob_problem(&digest) {
                bad.push(bad_blob(digest, problem, refs));
            }
        }
        Ok(bad)
    }

    fn blob_problem(&mut self, digest: &Digest) -> Option<String> {
        let content = self.store.content();
        if self.options.quick {
            return (!content.contains(digest)).then(|| "missing".to_owned());
        }
        match content.hash(digest) {
            Ok((found, bytes)) => {
                self.report.bytes += bytes;
                (found != *digest).then(|| format!("digest mismatch: got {found} ({bytes} bytes)"))
            }
            Err(error) if error.kind() == Kind::NotFound => Some("missing".to_owned()),
            Err(error) => Some(format!("unreadable: {error}")),
        }
    }

    /// Reports the outcome for each bad blob. A layer blob that cannot be downloaded again is removed,
    /// because the image runs without it.
    fn report_bad_blobs(&mut self, bad: &[BadBlob]) -> Result<()> {
        if self.options.repair {
            self.drop_broken_manifests(bad)?;
        }
        let refs = self.images.iter().flat_map(ImageContents::blobs);
        let needed: BTreeSet<Digest> = refs.map(|blob_ref| blob_ref.blob).collect();
        for blob in bad {
            let (outcome, note) = match (&blob.fetched, self.options.repair) {
                (Ok(()), _) => (Repaired, "downloaded again from the registry".into()),
                (Err(_), false) => (
                    Unresolved,
                    "run `orc system check --repair` to download it again if a registry has it"
                        .into(),
                ),
                (Err(error), true) if !needed.contains(&blob.digest) => {
                    self.store.content().remove(&blob.digest)?;
                    (
                        Removed,
                        format!(
                            "along with the manifest that referenced it; the image has another, intact manifest ({error})"
                        ),
                    )
                }
                (Err(error), true) if blob.role == Role::Blob => {
                    self.store.content().remove(&blob.digest)?;
                    (
                        Removed,
                        format!(
                            "the image can still run, but cannot be pushed or saved until it is pulled again ({error})"
                        ),
                    )
                }
                (Err(error), true) => (Unresolved, format!("pull the image again ({error})")),
            };
            let finding = self.add_finding(
                role_name(blob.role),
                blob.digest.as_str(),
                blob.problem.clone(),
            );
            finding.needed_by = blob.names.iter().cloned().collect();
            finding.resolve(outcome, note);
        }
        Ok(())
    }

    /// Removes manifests with a lost blob if the same image has an intact one. Their tags move to the intact
    /// manifest, so the lost blobs are no longer needed.
    fn drop_broken_manifests(&mut self, bad: &[BadBlob]) -> Result<()> {
        let is_lost = |digest: &Digest| {
            let mut lost = bad.iter().filter(|blob| blob.fetched.is_err());
            lost.any(|blob| blob.digest == *digest)
        };
        for image in &self.images {
            if let Some((broken, intact)) = image.broken_with_replacement(is_lost) {
                self.store.replace_manifests(&image.id, &broken, &intact)?;
                let refs = image.blobs().into_iter();
                self.reported_blobs
                    .extend(refs.map(|blob_ref| blob_ref.blob.to_string()));
            }
        }
        self.images = self.store.image_contents();
        Ok(())
    }

    /// Compares configs and manifests with the catalog. Returns the images for which they are unusable.
    fn check_documents(&mut self, bad: &[BadBlob]) -> Result<BTreeSet<Digest>> {
        let mut unrepairable = BTreeSet::new();
        for image in self.images.clone() {
            let is_bad = |digest: &Digest| {
                bad.iter()
                    .any(|blob| blob.digest == *digest && blob.fetched.is_err())
            };
            if is_bad(&image.id) || is_bad(&image.manifest) {
                unrepairable.insert(image.id);
                continue;
            }
            if let Err(error) = self.compare_documents(&image) {
                let finding = self.add_finding("config", image.id.as_str(), error.to_string());
                finding.needed_by = vec![image.name()];
                unrepairable.insert(image.id);
            }
        }
        Ok(unrepairable)
    }

    fn compare_documents(&self, image: &ImageContents) -> Result<()> {
        let content = self.store.content();
        let config = content.config(&image.id)?;
        let layers: Vec<_> = image.layers.iter().map(|layer| &layer.diff_id).collect();
        if !config.diff_ids.iter().eq(layers) {
            return Err(Error::invalid("layers do not match the image catalog"));
        }
        let manifest = content.manifest(&image.manifest)?;
        let blobs = image.manifests.get(&image.manifest);
        let same =
            blobs.is_some_and(|blobs| manifest.layers.iter().map(|layer| &layer.digest).eq(blobs));
        match same && manifest.config.digest == image.id {
            true => Ok(()),
            false => Err(Error::invalid("manifest does not match the image catalog")),
        }
    }

    /// Compares every unpacked layer with a fresh unpack of its blob. Returns the images whose layers cannot
    /// be repaired.
    fn check_layers(&mut self, bad: &[BadBlob]) -> Result<BTreeSet<Digest>> {
        let mut referenced: BTreeMap<Digest, (BTreeSet<Digest>, Vec<ImageContents>)> =
            BTreeMap::new();
        for image in &self.images {
            for (index, layer) in image.layers.iter().enumerate() {
                let entry = referenced.entry(layer.diff_id.clone()).or_default();
                let blobs = image.manifests.values();
                entry
                    .0
                    .extend(blobs.filter_map(|blobs| blobs.get(index).cloned()));
                entry.1.push(image.clone());
            }
        }
        let mut unrepairable = BTreeSet::new();
        for (diff_id, (mut blobs, images)) in referenced {
            blobs.retain(|digest| {
                let mut bad = bad.iter();
                bad.all(|blob| blob.digest != *digest || blob.fetched.is_ok())
            });
            self.report.layers += 1;
            let Some((problem, outcome, note)) = self.check_layer(&diff_id, &blobs, &images) else {
                continue;
            };
            // There is no intact blob to unpack it from.
            if blobs.is_empty() {
                unrepairable.extend(images.iter().map(|image| image.id.clone()));
            }
            let finding = self.add_finding("layer", diff_id.as_str(), problem);
            finding.needed_by = images.iter().map(ImageContents::name).collect();
            finding.resolve(outcome, note);
        }
        Ok(unrepairable)
    }

    fn check_layer(
        &mut self,
        diff_id: &Digest,
        blobs: &BTreeSet<Digest>,
        images: &[ImageContents],
    ) -> Option<(String, CheckOutcome, String)> {
        let layers = self.store.layers();
        let quick_problem = match layers.contains(diff_id) {
            false => Some("layer directory is missing".to_owned()),
            true => layers
                .metadata(diff_id)
                .err()
                .map(|error| error.to_string()),
        };
        if self.options.quick && quick_problem.is_none() {
            return None;
        }
        let hint = "run `orc system check --repair` to unpack it again from its blob";
        let Some(blob) = blobs.first() else {
            // Without the blob, the layer's contents cannot be verified.
            let problem = quick_problem?;
            return Some((problem, Unresolved, "pull the image again".into()));
        };
        if self.options.quick {
            return Some((quick_problem?, Unresolved, hint.into()));
        }
        let (problem, staged) = match self.unpack_again(diff_id, blob) {
            Err(error) => (format!("cannot verify: {error}"), None),
            Ok((differences, staged)) => match (quick_problem, differences.is_empty()) {
                (None, true) => return None,
                (Some(problem), _) => (problem, Some(staged)),
                (None, false) => (differences.join(", "), Some(staged)),
            },
        };
        let (outcome, note) = match staged {
            None => (Unresolved, "fix the error and run the check again".into()),
            Some(_) if !self.options.repair => (Unresolved, hint.into()),
            Some(staged) => match self
                .running_container(images)
                .filter(|_| layers.contains(diff_id))
            {
                Some(name) => (
                    Unresolved,
                    format!("in use by running container {name}: stop it, then repair again"),
                ),
                None => match self.store.sync().and_then(|()| layers.replace(staged)) {
                    Ok(()) => (Repaired, "unpacked again from its blob".into()),
                    Err(error) => (Unresolved, format!("cannot replace the layer: {error}")),
                },
            },
        };
        Some((problem, outcome, note))
    }

    fn unpack_again(
        &mut self,
        diff_id: &Digest,
        blob: &Digest,
    ) -> Result<(Vec<String>, crate::store::layers::StagedLayer)> {
        let layers = self.store.layers();
        let source = self.store.content().open_blob(blob)?;
        let source = BufReader::with_capacity(CHUNK_BYTES, source);
        let staged =
            layers.unpack_staged(diff_id, source, &StreamMonitor::default(), &mut |_| ())?;
        let mut differences = Vec::new();
        if layers.contains(diff_id) {
            let tree = staged.tree();
            differences = match layers.inspect(diff_id, |actual| compare::diff_trees(&tree, actual))
            {
                Err(error) if layers.is_image(diff_id) => vec![error.to_string()],
                other => other?,
            };
            let (expected, found) = (staged.metadata()?, layers.metadata(diff_id));
            self.report.bytes += expected.size_bytes;
            if found.is_ok_and(|found| found != expected) {
                differences.push("facts.json: metadata differs".into());
            }
        }
        Ok((differences, staged))
    }

    fn running_container(&self, images: &[ImageContents]) -> Option<&str> {
        self.users(images)
            .find(|user| user.is_running)
            .map(|user| user.name.as_str())
    }

    fn users(&self, images: &[ImageContents]) -> impl Iterator<Item = &ImageUser> {
        let ids: Vec<_> = images.iter().map(|image| image.id.to_string()).collect();
        let users = self.users.iter();
        users.filter(move |user| ids.contains(&user.image))
    }

    /// Removes images that cannot be repaired and that no container uses.
    fn remove_unrepairable(&mut self, unrepairable: &BTreeSet<Digest>) -> Result<()> {
        if !self.options.repair {
            return Ok(());
        }
        for image in self.images.clone() {
            if !unrepairable.contains(&image.id) {
                continue;
            }
            let user = self.users(std::slice::from_ref(&image)).next();
            let (id, name, names) = (image.id.as_str(), image.name(), image.names());
            let (outcome, note) = match user {
                Some(user) => (
                    Unresolved,
                    format!(
                        "container {} uses image {name}: remove the container, then repair again or pull the image",
                        user.name
                    ),
                ),
                None => {
                    self.store.remove(id, true, &|_| None)?;
                    (
                        Removed,
                        format!("image {name} could not be repaired and was removed"),
                    )
                }
            };
            let findings = self.report.findings.iter_mut();
            let affected = findings.filter(|finding| {
                let affected = finding.needed_by.iter().any(|name| names.contains(name));
                affected && finding.outcome == Unresolved
            });
            affected.for_each(|finding| finding.resolve(outcome, &note));
        }
        Ok(())
    }

    /// Reports unreferenced objects, and build cache records whose files are missing.
    fn check_unreferenced(&mut self) -> Result<()> {
        let repair = self.options.repair;
        let mut lost = Vec::new();
        for entry in self.store.cache_list()? {
            let record = entry.record;
            let (layers, content) = (self.store.layers(), self.store.content());
            let intact = record
                .layer
                .as_ref()
                .is_none_or(|id| layers.metadata(id).is_ok())
                && record.blob.as_ref().is_none_or(|blob| {
                    let size = content.size(&blob.digest);
                    size.is_ok_and(|size| size == blob.size)
                });
            if intact || record.kind.is_directory() {
                continue;
            }
            let problem = format!(
                "the cached files of step `{}` are missing",
                record.description
            );
            let finding = self.add_finding("cache", record.key.as_str(), problem);
            if repair {
                finding.resolve(Removed, "the step will run again in the next build");
                lost.push(record.key);
            }
        }
        self.store.cache_remove(&lost)?;
        let unreferenced = self
            .store
            .unreferenced(self.ingest, SystemClock.now(), repair)?;
        for (part, name) in unreferenced {
            if self.reported_blobs.contains(&name) {
                continue;
            }
            let finding = self.add_finding(role_name(part), name, "unreferenced");
            if repair {
                finding.resolve(Removed, "removed");
            }
        }
        if repair {
            self.store.gc_after_ingests();
        }
        Ok(())
    }
}

/// Describes a bad blob and the images that it affects.
fn bad_blob(digest: Digest, problem: String, refs: Vec<(BlobRef, ImageContents)>) -> BadBlob {
    let mut bad = BadBlob {
        digest,
        role: refs[0].0.role,
        problem,
        images: Vec::new(),
        manifests: BTreeSet::new(),
        names: BTreeSet::new(),
        fetched: Err(Error::unavailable("not attempted")),
    };
    for (blob_ref, image) in refs {
        bad.names.insert(match &blob_ref.manifest {
            Some(manifest) => image.name_for_manifest(manifest),
            None => image.name(),
        });
        bad.manifests.extend(blob_ref.manifest);
        if bad.images.last().is_none_or(|last| last.id != image.id) {
            bad.images.push(image);
        }
    }
    bad
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Config => "config",
        Role::Manifest => "manifest",
        Role::Blob => "blob",
        Role::Layer => "layer",
        Role::Download => "download",
    }
}
