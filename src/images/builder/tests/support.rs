//! The build test fixture: an image store, a context directory and a fake runner.

use std::collections::BTreeMap;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags};

use orc_base::Result;
use orc_base::fs::Durability;
use orc_host::image::build::{BuildEvent, BuildSpec, ContextSource, DockerfileSource, StepState};
use orc_image::archive::import::ImportOptions;
use orc_image::image::Image;
use orc_image::images::Images;
use orc_linux::root::Root;
use orc_notation::reference::Reference;
use orc_registry::client::config::RegistryConfig;

use crate::builder::Builder;
use crate::fake::FakeRunner;
use crate::request::{Events, Request};
use crate::rootfs::overlay::mount_overlay;
use crate::source::contexts::ContextArchive;
use orc_hostile::builder::{TarBuilder, tar_builder};

#[derive(Debug, Default)]
pub(super) struct EventLog(Mutex<Vec<BuildEvent>>);

impl Events for EventLog {
    fn report(&self, event: BuildEvent) {
        self.0.lock().push(event);
    }
}

pub(super) struct Fixture {
    pub(super) dir: tempfile::TempDir,
    pub(super) images: TestStore,
    pub(super) runner: Arc<FakeRunner>,
    pub(super) events: Arc<EventLog>,
}

pub(super) fn new_fixture() -> Fixture {
    let dir = tempfile::tempdir().unwrap();
    let images = open_store(&dir.path().join("store"));
    std::fs::create_dir(dir.path().join("context")).unwrap();
    Fixture {
        dir,
        images,
        runner: Arc::default(),
        events: Arc::default(),
    }
}

/// An image store with its builder.
#[derive(Clone)]
pub(super) struct TestStore(Images, pub(super) Builder);

pub(super) fn open_store(path: &Path) -> TestStore {
    let images = Images::open_with(path, RegistryConfig::default(), Durability::Process).unwrap();
    TestStore(images, Builder::open(path).unwrap())
}

impl std::ops::Deref for TestStore {
    type Target = Images;

    fn deref(&self) -> &Images {
        &self.0
    }
}

impl TestStore {
    pub(super) async fn build(
        &self,
        options: BuildSpec,
        archive: Option<ContextArchive>,
        runner: Arc<FakeRunner>,
        events: Arc<EventLog>,
    ) -> Result<Option<Image>> {
        self.1
            .build(&self.0, Request::new(options)?, archive, runner, events)
            .await
    }
}

impl Fixture {
    pub(super) fn context_path(&self, path: &str) -> PathBuf {
        self.dir.path().join("context").join(path)
    }

    /// Writes a file in the context. A path with a trailing slash creates a directory.
    pub(super) fn write(&self, path: &str, text: &str) -> &Self {
        let full_path = self.context_path(path);
        std::fs::create_dir_all(full_path.parent().unwrap()).unwrap();
        match path.ends_with('/') {
            true => std::fs::create_dir_all(full_path).unwrap(),
            false => std::fs::write(full_path, text).unwrap(),
        }
        self
    }

    pub(super) fn symlink(&self, path: &str, target: &str) -> &Self {
        std::fs::create_dir_all(self.context_path(path).parent().unwrap()).unwrap();
        symlink(target, self.context_path(path)).unwrap();
        self
    }

    pub(super) fn chmod(&self, path: &str, mode: u32) -> &Self {
        std::fs::set_permissions(
            self.context_path(path),
            std::fs::Permissions::from_mode(mode),
        )
        .unwrap();
        self
    }

    /// Imports a tar archive as a single-layer image.
    pub(super) async fn import_image(&self, name: &str, tar: TarBuilder) -> Image {
        let options = ImportOptions {
            reference: Some(Reference::parse(name).unwrap()),
            ..ImportOptions::default()
        };
        self.images
            .import(&tar.finish()[..], options)
            .await
            .unwrap()
    }

    /// Imports the image `base`, which has users, directories and symlinks.
    pub(super) async fn import_base(&self) -> Image {
        let passwd = b"root:x:0:0::/root:/bin/sh\napp:x:1001:1002::/:\n";
        let tar = tar_builder()
            .directory("etc")
            .file("etc/passwd", passwd)
            .file("etc/group", b"root:x:0:\nwww:x:33:\n")
            .directory("usr/lib")
            .link(b'2', "lib", "usr/lib")
            .link(b'2', "dangling", "usr/new")
            .link(b'2', "up", "../../../../outside")
            .file("usr/lib/old", b"old")
            .file("file", b"file");
        self.import_image("base", tar).await
    }

    pub(super) fn spec(&self, dockerfile: &str) -> BuildSpec {
        BuildSpec {
            context: ContextSource::Directory {
                path: self.dir.path().join("context"),
                identity: None,
            },
            dockerfile: DockerfileSource::Text {
                name: "Dockerfile".into(),
                text: dockerfile.into(),
                ignore: None,
            },
            ..BuildSpec::default()
        }
    }

    pub(super) async fn build_spec(&self, options: BuildSpec) -> Result<Image> {
        self.events.0.lock().clear();
        self.runner.steps.lock().clear();
        let (runner, events) = (self.runner.clone(), self.events.clone());
        let built = self.images.build(options, None, runner, events).await;
        built.map(|image| image.expect("only a check-only build returns no image"))
    }

    pub(super) async fn build(&self, dockerfile: &str) -> Result<Image> {
        self.build_spec(self.spec(dockerfile)).await
    }

    pub(super) fn events(&self) -> Vec<BuildEvent> {
        self.events.0.lock().clone()
    }

    /// The text and final state of each step, in step order.
    pub(super) fn step_states(&self) -> Vec<(String, StepState)> {
        let mut steps = Vec::new();
        let mut states: BTreeMap<usize, StepState> = BTreeMap::new();
        for event in self.events() {
            match event {
                BuildEvent::Planned(all) => steps = all,
                BuildEvent::Step { step, state, .. } => {
                    states.insert(step, state);
                }
                _ => {}
            }
        }
        let named = states.into_iter();
        named
            .map(|(step, state)| (steps[step].text.clone(), state))
            .collect()
    }

    pub(super) fn cached_steps(&self) -> Vec<String> {
        let states = self.step_states().into_iter();
        let cached = states.filter(|(_, state)| *state == StepState::Cached);
        cached.map(|(text, _)| text).collect()
    }

    /// The combined output of the `RUN` steps.
    pub(super) fn output(&self) -> String {
        let mut all = Vec::new();
        for event in self.events() {
            if let BuildEvent::Output { bytes, .. } = event {
                all.extend(bytes);
                all.push(b'\n');
            }
        }
        String::from_utf8(all).unwrap()
    }

    /// The number of `RUN` commands that were executed.
    pub(super) fn run_count(&self) -> usize {
        self.runner.steps.lock().len()
    }

    /// Lists the files of an image, one `path mode uid:gid content` per line.
    pub(super) fn listing(&self, image: &Image) -> String {
        listing_of(&self.dir.path().join("store"), image)
    }

    /// The line of the listing for `path`, without the path.
    pub(super) fn file_entry(&self, image: &Image, path: &str) -> String {
        let tree = self.listing(image);
        let prefix = format!("{path} ");
        let line = tree.lines().find(|line| line.starts_with(&prefix));
        line.map(|line| line[prefix.len()..].to_owned())
            .unwrap_or_else(|| format!("(no {path} in)\n{tree}"))
    }

    /// Waits for all work directories to be removed. Returns `false` on timeout.
    pub(super) fn is_clean(&self) -> bool {
        for _ in 0..300 {
            let leftovers = std::fs::read_dir(self.dir.path().join("store/builds")).unwrap();
            if leftovers.count() == 0 {
                return true;
            }
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        false
    }
}

pub(super) fn listing_of(store: &Path, image: &Image) -> String {
    let empty = tempfile::tempdir().unwrap();
    let mut lowers: Vec<PathBuf> = Vec::new();
    for id in image.layers.iter().rev() {
        let path = store.join("layers").join(id.hex()).join("fs");
        if !lowers.contains(&path) {
            lowers.push(path);
        }
    }
    let root = Root::from_fd(mount_overlay(&lowers, None, empty.path()).unwrap());
    let mut lines = Vec::new();
    let top = root.open_at("", OFlags::RDONLY, Mode::empty()).unwrap();
    use std::os::fd::AsFd;
    list_files(
        &crate::fake::path_of(top.as_fd()),
        Path::new(""),
        &mut lines,
    );
    lines.sort();
    lines.join("\n")
}

fn list_files(base: &Path, path: &Path, lines: &mut Vec<String>) {
    for entry in std::fs::read_dir(base.join(path)).unwrap() {
        let entry = entry.unwrap();
        let path = path.join(entry.file_name());
        let full_path = base.join(&path);
        let meta = std::fs::symlink_metadata(&full_path).unwrap();
        let content = if meta.is_dir() {
            "/".into()
        } else if meta.is_symlink() {
            format!("-> {}", std::fs::read_link(&full_path).unwrap().display())
        } else if meta.is_file() {
            format!(
                "= {}",
                std::fs::read_to_string(&full_path).unwrap_or("(binary)".into())
            )
        } else {
            "(node)".into()
        };
        let mode = meta.mode() & 0o7777;
        let (user, group) = (meta.uid(), meta.gid());
        lines.push(format!(
            "{} {mode:o} {user}:{group} {content}",
            path.display()
        ));
        if meta.is_dir() {
            list_files(base, &path, lines);
        }
    }
}
