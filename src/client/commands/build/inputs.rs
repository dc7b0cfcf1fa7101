//! Records the files and settings that an image was built from, and compares them with those of today.
//!
//! Contents, link targets and the executable bit count, and times do not. A file is read again only if its metadata has
//! changed since it was last read.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};

use futures_util::TryStreamExt;
use orc_base::{Error, Result, Time, fs, os};
use orc_compose::model::service::Build;
use orc_dockerfile::MAX_DOCKERFILE_BYTES;
use orc_dockerfile::graph::{Bases, Source};
use orc_dockerfile::plan::planner;
use orc_dockerfile::syntax::ast::Dockerfile;
use orc_host::Host;
use orc_host::image::build::{BuildSpec, ContextSource, DockerfileSource};
use orc_notation::digest::{Digest, Hasher};
use orc_registry::oci::config::ConfigFile;
use serde::{Deserialize, Serialize};

use crate::build::context::ignore_file as own_ignore_file;
use crate::build::flow::{Fate, Flow};
use crate::build::listing::{self, Listed};
use crate::build::mirror::Stamp;
use crate::build::{base_images, upload};

/// The key of the Dockerfile among the settings.
pub const DOCKERFILE: &str = "Dockerfile";

/// A larger file is not fetched from a container.
const MAX_COMPARED_BYTES: u64 = 8 << 20;

#[derive(Default, Serialize, Deserialize)]
pub struct Inputs {
    /// Digests, because arguments may be secret.
    settings: BTreeMap<String, String>,
    flow: Flow,
    /// By name, which is empty for the main one.
    contexts: BTreeMap<String, Context>,
}

#[derive(Default, Serialize, Deserialize)]
struct Context {
    skipped: BTreeSet<PathBuf>,
    files: BTreeMap<String, File>,
}

#[derive(Clone, Serialize, Deserialize)]
struct File {
    /// `None` if it changed during the build.
    built: Option<u64>,
    /// The stamp with which it was last read, if that is reliable, and its digest then.
    seen: Option<(u64, u64)>,
}

/// How today's inputs differ.
#[derive(Default)]
pub struct Difference {
    /// Keys of the `build` section, and [`DOCKERFILE`].
    pub settings: Vec<String>,
    pub files: Vec<ChangedFile>,
    /// Files were read, which the next comparison need not do if the inputs are stored again.
    pub has_read: bool,
}

pub struct ChangedFile {
    pub path: PathBuf,
    pub is_new: bool,
    /// `None` if it was deleted.
    pub modified: Option<Time>,
    pub fate: Fate,
}

/// `None` if the Dockerfile is remote or unreadable.
pub fn read_dockerfile(build: &Build) -> Option<Vec<u8>> {
    match &build.dockerfile_inline {
        Some(text) => Some(text.clone().into_bytes()),
        None => {
            let path = build.dockerfile_path().filter(|path| path.is_file())?;
            fs::read_limited(&path, MAX_DOCKERFILE_BYTES).ok()
        }
    }
}

impl Inputs {
    /// The inputs without files, of a build that has just run on `host`. Its base images add variables, the working
    /// directory and `ONBUILD` triggers.
    pub async fn plan(
        host: &dyn Host,
        architecture: &str,
        build: &Build,
        spec: &BuildSpec,
        dockerfile: Option<&[u8]>,
    ) -> Result<Self> {
        let mut inputs = Self {
            settings: settings(build, dockerfile),
            ..Self::default()
        };
        let Some(bytes) = dockerfile else {
            return Ok(inputs);
        };
        let dockerfile = Dockerfile::parse(DOCKERFILE, bytes)?;
        let platform = spec.platform.as_deref().filter(|list| !list.contains(','));
        let mut options =
            base_images::plan_options(spec, architecture, platform.unwrap_or_default());
        (options.allow_host_network, options.allow_insecure) = (true, true);
        let (mut bases, mut known) = (Bases::new(), BTreeSet::new());
        // Each pass adds one of finitely many sources.
        while let Some(source) = planner::required_sources(&dockerfile, &options, &bases)?
            .into_keys()
            .find(|source| known.insert(source.clone()))
        {
            let reference = match &source {
                Source::Image { reference, .. } => reference,
                Source::Context(name) => match name.as_ref().and_then(|it| spec.contexts.get(it)) {
                    Some(ContextSource::Image(reference)) => reference,
                    _ => continue,
                },
            };
            // With `--build-on`, only the other daemon may have it.
            let image = host.inspect_image(reference).await.ok();
            let config = ConfigFile {
                os: options.target_platform().os.clone(),
                architecture: options.target_platform().architecture.clone(),
                config: image.map(|image| image.config).unwrap_or_default(),
                ..ConfigFile::default()
            };
            bases.insert(source, config);
        }
        inputs.flow = Flow::of(&planner::plan(&dockerfile, &options, &bases)?);
        Ok(inputs)
    }

    /// Adds the files of a build that `began` then. `data` is left out unless an instruction names it. Blocks.
    pub fn read_files(
        &mut self,
        build: &Build,
        data: &[PathBuf],
        earlier: &Self,
        (began, now): (Time, Time),
    ) -> Result<()> {
        for (name, root) in directories(build) {
            let (patterns, mut context) = (self.flow.patterns(name), Context::default());
            context.skip(root, data, &patterns);
            let known = earlier.contexts.get(name);
            for (path, listed) in list(build, name, root, &patterns, &context.skipped)? {
                let known = known.and_then(|known| known.files.get(&path));
                let mut seen = known.and_then(|file| file.seen);
                let digest = digest(root, &path, &listed, &mut seen, now);
                // A time in the future is that of a file server's clock.
                let during = i128::from(began.nanos())..=i128::from(now.nanos());
                let is_racy = during.contains(&os::change_time(&listed.metadata));
                let built = (!is_racy).then_some(digest);
                context.files.insert(path, File { built, seen });
            }
            self.contexts.insert(name.to_owned(), context);
        }
        Ok(())
    }

    /// Blocks.
    pub fn compare(&mut self, build: &Build, data: &[PathBuf], now: Time) -> Result<Difference> {
        let (old, new) = (
            &self.settings,
            settings(build, read_dockerfile(build).as_deref()),
        );
        let keys = BTreeSet::from_iter(old.keys().chain(new.keys()));
        let changed = keys
            .into_iter()
            .filter(|key| old.get(*key) != new.get(*key));
        let mut difference = Difference {
            settings: changed.cloned().collect(),
            ..Difference::default()
        };
        for (name, root) in directories(build) {
            let Some(context) = self.contexts.get_mut(name) else {
                continue;
            };
            let patterns = self.flow.patterns(name);
            context.skip(root, data, &patterns);
            let mut current = list(build, name, root, &patterns, &context.skipped)?;
            let mut report = |path: &str, is_new, found: Option<&Metadata>| {
                difference.files.push(ChangedFile {
                    path: root.join(path),
                    is_new,
                    modified: found.map(|it| it.modified().map_or(Time::EPOCH, Time::from)),
                    fate: self.flow.fate(name, path, is_new),
                });
            };
            for (path, file) in &mut context.files {
                let Some(listed) = current.remove(path) else {
                    if !context
                        .skipped
                        .iter()
                        .any(|it| Path::new(path).starts_with(it))
                    {
                        report(path, false, None);
                    }
                    continue;
                };
                let before = file.seen;
                if Some(digest(root, path, &listed, &mut file.seen, now)) != file.built {
                    report(path, false, Some(&listed.metadata));
                }
                difference.has_read |= file.seen != before;
            }
            for (path, listed) in current {
                report(&path, true, Some(&listed.metadata));
            }
        }
        Ok(difference)
    }
}

impl Context {
    /// Git's directory and the data of services change all the time, and `COPY . .` takes them only by accident.
    fn skip(&mut self, root: &Path, data: &[PathBuf], patterns: &BTreeSet<String>) {
        let inside = data.iter().filter_map(|path| path.strip_prefix(root).ok());
        let is_named = |path: &Path| patterns.iter().any(|it| Path::new(it).starts_with(path));
        let skipped = inside.chain([Path::new(".git")]).filter(|it| !is_named(it));
        self.skipped.extend(skipped.map(Path::to_owned));
    }
}

fn settings(build: &Build, dockerfile: Option<&[u8]>) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    let mut add = |key: String, value: &[u8]| {
        all.insert(key, Digest::of(value).short().to_owned());
    };
    add(DOCKERFILE.into(), dockerfile.unwrap_or_default());
    let target = build.target.as_deref().unwrap_or_default();
    add("build.target".into(), target.as_bytes());
    for (section, values) in [("args", &build.args), ("labels", &build.labels)] {
        for (name, value) in values {
            add(format!("build.{section}.{name}"), value.as_bytes());
        }
    }
    for (name, source) in sources(build) {
        let key = match name {
            "" => "build.context".to_owned(),
            _ => format!("build.additional_contexts.{name}"),
        };
        // A directory counts by its files, wherever it is.
        let is_local = Path::new(source).is_absolute();
        add(key, if is_local { &[] } else { source.as_bytes() });
    }
    all
}

fn sources(build: &Build) -> impl Iterator<Item = (&str, &str)> {
    let named = build.additional_contexts.iter();
    let main = build.context.iter().map(|source| ("", source.as_str()));
    main.chain(named.map(|(name, source)| (name.as_str(), source.as_str())))
}

/// The local contexts, by name.
pub fn directories(build: &Build) -> impl Iterator<Item = (&str, &Path)> {
    let all = sources(build).map(|(name, source)| (name, Path::new(source)));
    all.filter(|(_, path)| path.is_absolute())
}

/// All but directories.
fn list(
    build: &Build,
    context: &str,
    root: &Path,
    patterns: &BTreeSet<String>,
    skipped: &BTreeSet<PathBuf>,
) -> Result<BTreeMap<String, Listed>> {
    if patterns.is_empty() {
        return Ok(BTreeMap::new());
    }
    let path = build.dockerfile_path().filter(|path| path.is_file());
    let mut dockerfile = match path.as_ref().and_then(|path| path.strip_prefix(root).ok()) {
        Some(inside) => DockerfileSource::Path(os::to_slash(inside)),
        None => DockerfileSource::Text {
            name: String::new(),
            text: String::new(),
            ignore: path.and_then(|path| own_ignore_file(&path).ok().flatten()),
        },
    };
    let ignore = upload::read_ignore(root, context.is_empty().then_some(&mut dockerfile))?;
    let paths = Vec::from_iter(patterns.iter().filter(|_| !patterns.contains("")).cloned());
    let all = listing::list_readable(root, &ignore, &paths, skipped)?.into_iter();
    let files = all.filter(|(_, listed)| !listed.metadata.is_dir());
    Ok(files.map(|(path, it)| (os::to_slash(path), it)).collect())
}

/// Takes the digest from `seen` if that is still valid, and updates it otherwise.
fn digest(
    root: &Path,
    name: &str,
    listed: &Listed,
    seen: &mut Option<(u64, u64)>,
    now: Time,
) -> u64 {
    let (metadata, stamp) = (&listed.metadata, Stamp::of(&listed.metadata));
    let version =
        BuildHasherDefault::<DefaultHasher>::default().hash_one((stamp, listed.is_emptied));
    if let Some((_, digest)) = seen.filter(|(known, _)| *known == version) {
        return digest;
    }
    let (path, mut hasher) = (root.join(name), Hasher::sha256());
    // Git keeps no other permission.
    let is_executable = os::mode(metadata) & 0o100 != 0;
    hasher.update(&[is_executable.into(), metadata.is_symlink().into()]);
    if metadata.is_symlink() {
        hasher.update(os::to_slash(path.read_link().unwrap_or_default()).as_bytes());
    } else if metadata.is_file() && !listed.is_emptied {
        let read = std::fs::File::open(path).and_then(|mut it| std::io::copy(&mut it, &mut hasher));
        // The daemon may be able to read what the user cannot.
        hasher.update(&read.unwrap_or(metadata.len()).to_le_bytes());
    }
    let digest = u64::from_str_radix(hasher.finish().short(), 16).unwrap_or_default();
    *seen = stamp.is_reliable(now).then_some((version, digest));
    digest
}

impl ChangedFile {
    /// Whether a container has today's version of the file at `path`, or lacks it too.
    pub async fn is_in(&self, host: &dyn Host, container: &str, path: &str) -> Result<bool> {
        let archive = match host.read_path(container, path).await {
            Err(error) if error.kind() == orc_base::Kind::NotFound => {
                return Ok(self.modified.is_none());
            }
            archive => archive?,
        };
        let own = fs::read_limited(&self.path, MAX_COMPARED_BYTES)?;
        let (mut chunks, mut bytes) = (archive.tar, Vec::new());
        while let Some(chunk) = chunks.try_next().await? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() as u64 > 2 * MAX_COMPARED_BYTES {
                return Ok(false);
            }
        }
        let mut archive = tar::Archive::new(&bytes[..]);
        let entry = archive.entries()?.next();
        let mut entry = entry.ok_or_else(|| Error::invalid("the archive is empty"))??;
        let mut content = Vec::new();
        std::io::copy(&mut entry, &mut content)?;
        Ok(content == own)
    }
}
