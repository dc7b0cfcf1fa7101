//! The separate copy of a project that a linked Git worktree runs.
//!
//! The loader finds the copy's [`Settings`] and rewrites the project, so every command sees the copy, and the daemon sees
//! an ordinary project.

mod addresses;
pub mod checkout;
pub(crate) mod rewrite;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

use orc_base::{Context, Error, Result};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::load::files::{self, Files, PathKind};
use crate::worktree::checkout::Checkout;

/// In the worktree's own Git directory, so it is not a change of the checkout, and goes when the worktree does.
pub const SETTINGS_FILE: &str = "orc.json";
const FORMAT: u32 = 1;
/// Below a cluster's node ports and the kernel's ephemeral ports.
pub const PORTS: Range<u16> = 20_000..30_000;

/// Which copies a load finds.
#[derive(Debug, Clone, Default)]
pub struct Lookup {
    /// See [`Settings::daemon`].
    pub daemon: String,
    /// `--worktree`: the project is a copy even if it has no settings yet.
    pub creates: bool,
}

/// The content of [`SETTINGS_FILE`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    format: u32,
    pub copies: Vec<Settings>,
}

/// What stays the same for the projects of one directory on one daemon.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Relative to the worktree.
    pub directory: String,
    /// Empty for the local daemon. On any other, the directory deploys its project as it is written.
    pub daemon: String,
    /// The name of the main checkout's directory, which is the default name of a project at its root.
    pub main: String,
    /// Follows the original's name.
    pub suffix: String,
    /// The names that mean the copy even as `-p NAME`.
    pub originals: BTreeSet<String>,
    /// The port that is published in place of each fixed one.
    pub ports: BTreeMap<u16, u16>,
    /// The copy's container for each name in the original. A script may use one without the files, or while they are broken.
    pub containers: BTreeMap<String, String>,
    /// The data outside the worktree that the user lets the copy write to.
    pub shared: BTreeSet<String>,
}

/// What a loaded project knows if it is a copy.
#[derive(Debug, Clone)]
pub struct WorktreeCopy {
    pub checkout: Checkout,
    pub settings: Settings,
    /// Whether [`Self::settings`] are not stored yet.
    pub is_new: bool,
    /// The project's name in the main checkout.
    pub original: String,
    /// The part of [`Settings::ports`] that the project uses, and candidates for the ports that it lacks.
    pub ports: BTreeMap<u16, u16>,
    /// For [`Settings::containers`], without the project's name in front of the copy's.
    pub containers: BTreeMap<String, String>,
    /// The ways in which the copy differs that its addresses do not show.
    pub notes: Vec<String>,
}

impl Stored {
    /// `directory` is a linked worktree's own Git directory.
    pub fn read(files: &dyn Files, directory: &Path) -> Result<Self> {
        #[derive(Deserialize)]
        struct Version {
            format: u32,
        }
        let path = directory.join(SETTINGS_FILE);
        if files.stat(&path) == PathKind::Missing {
            return Ok(Self {
                format: FORMAT,
                copies: Vec::new(),
            });
        }
        let text = files.read(&path)?;
        let damaged = |error: serde_json::Error| {
            Error::invalid(format!("{error}: remove it, and run `orc up --worktree`"))
        };
        let parse = || match serde_json::from_str(&text).map_err(damaged)? {
            Version { format: FORMAT } => serde_json::from_str(&text).map_err(damaged),
            Version { format } => Err(Error::unsupported(format!(
                "it has format {format}, which is newer than this orc: upgrade orc"
            ))),
        };
        parse().context(|| format!("read {}", path.display()))
    }
}

impl Settings {
    pub fn name_of(&self, original: &str) -> String {
        format!("{original}-{}", self.suffix)
    }

    /// The original that `name` is, or is the copy of.
    fn original_of(&self, name: &str) -> Option<&String> {
        let mut originals = self.originals.iter();
        let copied = originals.find(|original| self.name_of(original) == name);
        self.originals.get(name).or(copied)
    }
}

impl WorktreeCopy {
    /// Returns the project's name, and the copy if it is one. `name_in` derives the name as Compose would in a directory.
    pub(crate) fn find(
        lookup: &Lookup,
        files: &dyn Files,
        directory: &Path,
        is_explicit: bool,
        name_in: impl Fn(&Path) -> Result<String>,
    ) -> Result<(String, Option<Self>)> {
        let found = Checkout::containing(files, directory);
        let Some((own, checkout)) = found.and_then(|found| Some((found.linked.clone()?, found)))
        else {
            if lookup.creates {
                return Err(Error::invalid(format!(
                    "`--worktree` needs a linked Git worktree, and {} is not in one: create one with `git worktree add`",
                    directory.display()
                )));
            }
            return Ok((name_in(directory)?, None));
        };
        let relative = files::relative(&checkout.root, &files.canonical(directory));
        let mut stored = Stored::read(files, &own)?.copies;
        stored.retain(|settings| settings.daemon == lookup.daemon);
        // Another Compose file of the worktree may name the same project.
        let has_name = |settings: &&Settings| {
            name_in(directory).is_ok_and(|name| settings.original_of(&name).is_some())
        };
        let here = stored.iter().find(|found| found.directory == relative);
        let known = here.or_else(|| stored.iter().find(has_name));
        let mut settings = match known {
            Some(known) => known.clone(),
            None if lookup.creates => Settings {
                directory: relative.clone(),
                daemon: lookup.daemon.clone(),
                main: checkout.main_name(),
                suffix: checkout.label(files),
                originals: BTreeSet::new(),
                ports: BTreeMap::new(),
                containers: BTreeMap::new(),
                shared: BTreeSet::new(),
            },
            None => return Ok((name_in(directory)?, None)),
        };
        let given = if relative == "." {
            name_in(&directory.with_file_name(&settings.main))?
        } else {
            name_in(directory)?
        };
        let original = settings.original_of(&given).unwrap_or(&given).clone();
        if lookup.creates || !is_explicit {
            settings.originals.insert(original.clone());
        }
        // `-p` still selects any other project, but the files never lead it to the original's volumes.
        let name = if settings.originals.contains(&original) {
            settings.name_of(&original)
        } else {
            given
        };
        let copy = Self {
            checkout,
            is_new: known.is_none(),
            settings,
            original,
            ports: BTreeMap::new(),
            containers: BTreeMap::new(),
            notes: Vec::new(),
        };
        Ok((name, Some(copy)))
    }
}

/// All of [`PORTS`], from a start that differs between projects, so that those which start at once rarely choose the same.
pub fn port_candidates(project: &str, fixed: u16) -> impl Iterator<Item = u16> {
    let digest = Sha256::digest(project);
    let count = PORTS.end - PORTS.start;
    let first = u16::from_be_bytes([digest[0], digest[1]]) % count + fixed % count;
    (0..count).map(move |step| PORTS.start + (first + step) % count)
}
