//! Compares what is on disk with what it should be, and mends what can be mended.
//!
//! ```text
//! catalog ─► blobs: all bytes hashed ─► fetch again ─► documents ─► layers: unpacked again beside
//!                                                                   and compared file by file
//! ```
//!
//! While it runs nothing is collected. What is damaged harms no other image: it is named, with the
//! images that need it. Mending takes good bytes from a registry that is known to have them, or from
//! the blob of a layer; what cannot be mended and nobody uses is dropped, and said so. What containers
//! and people wrote is never touched.

use std::collections::{BTreeMap, BTreeSet};
use std::io::BufReader;
use std::sync::Arc;

use orc_base::clock::SystemClock;
use orc_base::{Clock, Error, Kind, Result};
use orc_host::storage::CheckOutcome::{Dropped, Left, Mended};
use orc_host::storage::{CheckFinding, CheckOptions, CheckOutcome, CheckReport};
use orc_spec::digest::Digest;

use crate::store::cache_records::CacheKind;
use crate::store::catalog::{Need, Parts, Role};
use crate::store::compare;
use crate::store::{Ingest, Store};
use crate::transfer::refetch::{BadBlob, fetch_again};
use orc_archive::pipe::blocking;
use orc_archive::stream::Watch;
use orc_registry::client::http::Http;

const CHUNK_BYTES: usize = 1 << 20;
/// The values of [`CheckFinding::part`], in the order of the report.
const PARTS: [&str; 7] = [
    "catalog", "blob", "manifest", "config", "layer", "cache", "download",
];

/// A container of an image.
#[derive(Debug, Clone)]
pub struct User {
    /// Its name.
    pub name: String,
    /// The id of its image.
    pub image: String,
    /// Its root file system is mounted.
    pub runs: bool,
}

/// Looks at everything of the store.
pub(crate) async fn check(
    http: &Arc<Http>,
    store: &Store,
    options: CheckOptions,
    users: Vec<User>,
) -> Result<CheckReport> {
    let ingest = store.begin();
    ingest.settle();
    let inner = ingest.clone();
    let (mut report, mut bad) = blocking(move || {
        let mut check = Check::new(&inner, options, &[]);
        check.catalog()?;
        let bad = check.blobs()?;
        Ok((check.report, bad))
    })
    .await?;
    if options.repair {
        fetch_again(http, store, &mut bad).await?;
    }
    let inner = ingest.clone();
    report = blocking(move || {
        let mut check = Check::new(&inner, options, &users);
        check.report = report;
        check.judge_blobs(&bad)?;
        let documents = check.documents(&bad)?;
        let layers = check.layers(&bad)?;
        check.leftovers()?;
        check.drop_hopeless(&documents.into_iter().chain(layers).collect())?;
        let rank = |one: &CheckFinding| PARTS.iter().position(|part| *part == one.part);
        check
            .report
            .findings
            .sort_by_key(|one| (rank(one), one.name.clone()));
        Ok(check.report)
    })
    .await?;
    ingest.end().await;
    Ok(report)
}

struct Check<'a> {
    ingest: &'a Ingest,
    store: &'a Store,
    options: CheckOptions,
    users: &'a [User],
    images: Vec<Parts>,
    /// Blobs that came with manifests that were forgotten: whether they are collected now or later,
    /// they were told.
    forgotten: BTreeSet<String>,
    report: CheckReport,
}

impl<'a> Check<'a> {
    fn new(ingest: &'a Ingest, options: CheckOptions, users: &'a [User]) -> Self {
        let store = ingest.store();
        Self {
            ingest,
            store,
            options,
            users,
            images: store.parts(),
            forgotten: BTreeSet::new(),
            report: CheckReport::default(),
        }
    }

    fn found(
        &mut self,
        part: &str,
        name: impl Into<String>,
        problem: impl Into<String>,
    ) -> &mut CheckFinding {
        let note = "run `orc system check --repair` to fix it";
        self.report
            .findings
            .push(CheckFinding::new(part, name, problem, note));
        self.report.findings.last_mut().expect("it was just pushed")
    }

    /// The list of images: damaged files were dealt with when the store was opened, and are told here.
    fn catalog(&mut self) -> Result<()> {
        self.report.images = self.images.len() as u64;
        if let Some(path) = self.store.damaged_catalog() {
            let repair = self.options.repair;
            if repair {
                orc_base::fs::remove_file(&path)?;
            }
            let problem = "the image catalog was corrupt at daemon startup and was rebuilt from its backup or from the blobs";
            let finding = self.found("catalog", path.display().to_string(), problem);
            if repair {
                finding.resolve(Dropped, "the corrupt file was removed");
            } else {
                finding.note = "run `orc system check --repair` to remove the corrupt file".into();
            }
        }
        for problem in self.store.record_problems(self.options.repair)? {
            let repair = self.options.repair;
            let finding = self.found("catalog", problem.0, problem.1);
            if repair {
                finding.resolve(Mended, "rewritten");
            }
        }
        Ok(())
    }

    /// Hashes all blobs that an image needs.
    fn blobs(&mut self) -> Result<Vec<BadBlob>> {
        let mut wanted: BTreeMap<Digest, Vec<(Need, Parts)>> = BTreeMap::new();
        for image in &self.images {
            for need in image.blobs() {
                let entry = wanted.entry(need.blob.clone()).or_default();
                entry.push((need, image.clone()));
            }
        }
        let mut bad = Vec::new();
        for (digest, needs) in wanted {
            self.report.blobs += 1;
            if let Some(problem) = self.blob_problem(&digest) {
                bad.push(bad_blob(digest, problem, needs));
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

    /// Says what became of the bad blobs. The bytes of a layer that nobody has any more are dropped:
    /// the image runs without them.
    fn judge_blobs(&mut self, bad: &[BadBlob]) -> Result<()> {
        if self.options.repair {
            self.forget_broken(bad)?;
        }
        let needs = self.images.iter().flat_map(Parts::blobs);
        let needed: BTreeSet<Digest> = needs.map(|need| need.blob).collect();
        for blob in bad {
            let (outcome, note) = match (&blob.fetched, self.options.repair) {
                (Ok(()), _) => (Mended, "downloaded again from the registry".into()),
                (Err(_), false) => (
                    Left,
                    "run `orc system check --repair` to download it again if a registry has it"
                        .into(),
                ),
                (Err(error), true) if !needed.contains(&blob.digest) => {
                    self.store.content().remove(&blob.digest)?;
                    (
                        Dropped,
                        format!(
                            "along with the manifest that referenced it; the image has another, intact manifest ({error})"
                        ),
                    )
                }
                (Err(error), true) if blob.part == Role::Blob => {
                    self.store.content().remove(&blob.digest)?;
                    (
                        Dropped,
                        format!(
                            "the image can still run, but cannot be pushed or saved until it is pulled again ({error})"
                        ),
                    )
                }
                (Err(error), true) => (Left, format!("pull the image again ({error})")),
            };
            let finding = self.found(
                part_of(blob.part),
                blob.digest.as_str(),
                blob.problem.clone(),
            );
            finding.needed_by = blob.names.iter().cloned().collect();
            finding.resolve(outcome, note);
        }
        Ok(())
    }

    /// Forgets the manifests that lost a blob where the same image has one that is whole: its names
    /// stand for that one from now on, and what is lost is no longer needed.
    fn forget_broken(&mut self, bad: &[BadBlob]) -> Result<()> {
        let is_lost = |digest: &Digest| {
            let mut lost = bad.iter().filter(|blob| blob.fetched.is_err());
            lost.any(|blob| blob.digest == *digest)
        };
        for image in &self.images {
            if let Some((broken, whole)) = image.spare(is_lost) {
                self.store.forget(&image.id, &broken, &whole)?;
                let needs = image.blobs().into_iter();
                self.forgotten
                    .extend(needs.map(|need| need.blob.to_string()));
            }
        }
        self.images = self.store.parts();
        Ok(())
    }

    /// Reads configs and manifests and compares them with the list. Returns the images without a
    /// readable one.
    fn documents(&mut self, bad: &[BadBlob]) -> Result<BTreeSet<Digest>> {
        let mut hopeless = BTreeSet::new();
        for image in self.images.clone() {
            let is_bad = |digest: &Digest| {
                bad.iter()
                    .any(|blob| blob.digest == *digest && blob.fetched.is_err())
            };
            if is_bad(&image.id) || is_bad(&image.manifest) {
                hopeless.insert(image.id);
                continue;
            }
            if let Err(error) = self.compare_documents(&image) {
                let finding = self.found("config", image.id.as_str(), error.to_string());
                finding.needed_by = vec![image.name()];
                hopeless.insert(image.id);
            }
        }
        Ok(hopeless)
    }

    fn compare_documents(&self, image: &Parts) -> Result<()> {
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

    /// Compares the files of all layers with what their blobs unpack to. Returns the images of layers
    /// that stay damaged.
    fn layers(&mut self, bad: &[BadBlob]) -> Result<BTreeSet<Digest>> {
        let mut wanted: BTreeMap<Digest, (BTreeSet<Digest>, Vec<Parts>)> = BTreeMap::new();
        for image in &self.images {
            for (index, layer) in image.layers.iter().enumerate() {
                let entry = wanted.entry(layer.diff_id.clone()).or_default();
                let blobs = image.manifests.values();
                entry
                    .0
                    .extend(blobs.filter_map(|blobs| blobs.get(index).cloned()));
                entry.1.push(image.clone());
            }
        }
        let mut hopeless = BTreeSet::new();
        for (diff_id, (mut blobs, images)) in wanted {
            blobs.retain(|digest| {
                let mut bad = bad.iter();
                bad.all(|blob| blob.digest != *digest || blob.fetched.is_ok())
            });
            self.report.layers += 1;
            let Some((problem, outcome, note)) = self.layer(&diff_id, &blobs, &images) else {
                continue;
            };
            // Nothing is left to make it from.
            if blobs.is_empty() {
                hopeless.extend(images.iter().map(|image| image.id.clone()));
            }
            let finding = self.found("layer", diff_id.as_str(), problem);
            finding.needed_by = images.iter().map(Parts::name).collect();
            finding.resolve(outcome, note);
        }
        Ok(hopeless)
    }

    fn layer(
        &mut self,
        diff_id: &Digest,
        blobs: &BTreeSet<Digest>,
        images: &[Parts],
    ) -> Option<(String, CheckOutcome, String)> {
        let layers = self.store.layers();
        let shallow = match layers.contains(diff_id) {
            false => Some("layer directory is missing".to_owned()),
            true => layers.facts(diff_id).err().map(|error| error.to_string()),
        };
        if self.options.quick && shallow.is_none() {
            return None;
        }
        let hint = "run `orc system check --repair` to unpack it again from its blob";
        let Some(blob) = blobs.first() else {
            // Without its blob nobody can say what its files should be.
            let problem = shallow?;
            return Some((problem, Left, "pull the image again".into()));
        };
        if self.options.quick {
            return Some((shallow?, Left, hint.into()));
        }
        let (problem, staged) = match self.unpack_again(diff_id, blob) {
            Err(error) => (format!("cannot verify: {error}"), None),
            Ok((differences, staged)) => match (shallow, differences.is_empty()) {
                (None, true) => return None,
                (Some(problem), _) => (problem, Some(staged)),
                (None, false) => (differences.join(", "), Some(staged)),
            },
        };
        let (outcome, note) = match staged {
            None => (Left, "fix the error and run the check again".into()),
            Some(_) if !self.options.repair => (Left, hint.into()),
            Some(staged) => match self.busy(images).filter(|_| layers.contains(diff_id)) {
                Some(name) => (
                    Left,
                    format!("in use by running container {name}: stop it, then repair again"),
                ),
                None => match layers.replace(staged) {
                    Ok(()) => (Mended, "unpacked again from its blob".into()),
                    Err(error) => (Left, format!("cannot replace the layer: {error}")),
                },
            },
        };
        Some((problem, outcome, note))
    }

    fn unpack_again(
        &mut self,
        diff_id: &Digest,
        blob: &Digest,
    ) -> Result<(Vec<String>, crate::store::layers::Staged)> {
        let layers = self.store.layers();
        let source = self.store.content().open_blob(blob)?;
        let source = BufReader::with_capacity(CHUNK_BYTES, source);
        let staged = layers.unpack_aside(diff_id, source, &Watch::default(), &mut |_| ())?;
        let mut differences = Vec::new();
        if layers.contains(diff_id) {
            differences = compare::trees(&staged.tree(), &layers.path(diff_id))?;
            let (wanted, found) = (staged.facts()?, layers.facts(diff_id));
            self.report.bytes += wanted.size_bytes;
            if found.is_ok_and(|found| found != wanted) {
                differences.push("facts.json: metadata differs".into());
            }
        }
        Ok((differences, staged))
    }

    fn busy(&self, images: &[Parts]) -> Option<&str> {
        self.users(images)
            .find(|user| user.runs)
            .map(|user| user.name.as_str())
    }

    fn users(&self, images: &[Parts]) -> impl Iterator<Item = &User> {
        let ids: Vec<_> = images.iter().map(|image| image.id.to_string()).collect();
        let users = self.users.iter();
        users.filter(move |user| ids.contains(&user.image))
    }

    /// Removes images that cannot be mended and that no container has.
    fn drop_hopeless(&mut self, hopeless: &BTreeSet<Digest>) -> Result<()> {
        if !self.options.repair {
            return Ok(());
        }
        for image in self.images.clone() {
            if !hopeless.contains(&image.id) {
                continue;
            }
            let user = self.users(std::slice::from_ref(&image)).next();
            let (id, name, names) = (image.id.as_str(), image.name(), image.names());
            let (outcome, note) = match user {
                Some(user) => (
                    Left,
                    format!(
                        "container {} uses image {name}: remove the container, then repair again or pull the image",
                        user.name
                    ),
                ),
                None => {
                    self.store.remove(id, true, &|_| None)?;
                    (
                        Dropped,
                        format!("image {name} could not be repaired and was removed"),
                    )
                }
            };
            let findings = self.report.findings.iter_mut();
            let concerned = findings.filter(|one| {
                let concerned = one.needed_by.iter().any(|name| names.contains(name));
                concerned && one.outcome == Left
            });
            concerned.for_each(|one| one.resolve(outcome, &note));
        }
        Ok(())
    }

    /// What nobody needs, and records of build steps whose files are gone.
    fn leftovers(&mut self) -> Result<()> {
        let repair = self.options.repair;
        let mut lost = Vec::new();
        for entry in self.store.cache_list()? {
            let record = entry.record;
            let (layers, content) = (self.store.layers(), self.store.content());
            let whole = record
                .layer
                .as_ref()
                .is_none_or(|id| layers.facts(id).is_ok())
                && record.blob.as_ref().is_none_or(|blob| {
                    let size = content.size(&blob.digest);
                    size.is_ok_and(|size| size == blob.size)
                });
            if whole || record.kind == CacheKind::Mount {
                continue;
            }
            let problem = format!(
                "the cached files of step `{}` are missing",
                record.description
            );
            let finding = self.found("cache", record.key.as_str(), problem);
            if repair {
                finding.resolve(Dropped, "the step will run again in the next build");
                lost.push(record.key);
            }
        }
        self.store.cache_remove(&lost)?;
        let strays = self.store.strays(self.ingest, SystemClock.now(), repair)?;
        for (part, name) in strays {
            if self.forgotten.contains(&name) {
                continue;
            }
            let finding = self.found(part_of(part), name, "unreferenced");
            if repair {
                finding.resolve(Dropped, "removed");
            }
        }
        if repair {
            self.store.sweep_when_over();
        }
        Ok(())
    }
}

/// What is wrong with a blob, and whom it harms.
fn bad_blob(digest: Digest, problem: String, needs: Vec<(Need, Parts)>) -> BadBlob {
    let mut bad = BadBlob {
        digest,
        part: needs[0].0.role,
        problem,
        images: Vec::new(),
        manifests: BTreeSet::new(),
        names: BTreeSet::new(),
        fetched: Err(Error::unavailable("not attempted")),
    };
    for (need, image) in needs {
        bad.names.insert(match &need.manifest {
            Some(manifest) => image.name_of(manifest),
            None => image.name(),
        });
        bad.manifests.extend(need.manifest);
        if bad.images.last().is_none_or(|last| last.id != image.id) {
            bad.images.push(image);
        }
    }
    bad
}

fn part_of(role: Role) -> &'static str {
    match role {
        Role::Config => "config",
        Role::Manifest => "manifest",
        Role::Blob => "blob",
        Role::Layer => "layer",
        Role::Download => "download",
    }
}
