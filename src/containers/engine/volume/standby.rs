//! This node's standby copies of other nodes' volumes.
//!
//! A generation is the directory `volumes/.standby/VOLUME/NUMBER`, which appears by one rename and is never
//! changed. It is not a volume, so nothing can mount or prune it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, BufWriter};
use std::path::{Path, PathBuf};
use std::time::Instant;

use orc_base::failpoint::failpoint;
use orc_base::format::Format;
use orc_base::fs::{self, Durability};
use orc_base::{Context, Error, Kind, Name, Result};
use orc_host::storage::CheckFinding;
use orc_host::volume::snapshot::Generations;
use orc_host::volume::{LOCAL, VolumeSpec};
use orc_snapshot::{delta, frames};
use parking_lot::MutexGuard;

use crate::core::Core;
use crate::state::store::STANDBY_DIR;
use crate::volume::replica::{Base, Replica};

const FORMAT: Format = Format {
    name: "standby copy",
    version: 1,
};
const MAX_RECORD_BYTES: u64 = 16 << 20;
const RECORD_FILE: &str = "standby.json";
const SIGNATURE_FILE: &str = "signature";
const DATA_DIR: &str = "_data";
/// An update verifies the copy again after this many times the duration of the last verification.
const VERIFY_PAUSE_FACTOR: u32 = 100;

pub(crate) fn list(core: &Core) -> Result<Generations> {
    let mut copies = Generations::new();
    for path in fs::list(&core.store.dirs().volumes().join(STANDBY_DIR))? {
        let volume = path.file_name().unwrap_or_default().to_string_lossy();
        if path.is_dir()
            && let Ok(copy) = StandbyCopy::new(core, &volume)
        {
            for number in copy.generations()?.into_keys() {
                copies.entry(volume.to_string()).or_default().insert(number);
            }
        }
    }
    Ok(copies)
}

/// Runs `work` while nothing else changes the copy.
pub(crate) fn locked<T>(
    core: &Core,
    volume: &str,
    work: impl FnOnce(StandbyCopy<'_>) -> Result<T>,
) -> Result<T> {
    let _guard = core.volumes.names.lock(&format!("standby/{volume}"));
    work(StandbyCopy::new(core, volume)?)
}

/// For `system check`.
pub(crate) fn check(core: &Core) -> Result<Vec<CheckFinding>> {
    let mut findings = Vec::new();
    for volume in list(core)?.into_keys() {
        if let Err(error) = locked(core, &volume, |copy| copy.verify(i64::MIN))
            && error.kind() != Kind::NotFound
        {
            let note = "the next update of the copy repairs it";
            findings.push(CheckFinding::new(
                "standby",
                volume,
                error.to_string(),
                note,
            ));
        }
    }
    Ok(findings)
}

fn read_signature(generation: &Path) -> Result<delta::Signature> {
    frames::read_list(&mut BufReader::new(File::open(
        generation.join(SIGNATURE_FILE),
    )?))
}

/// All methods block.
pub(crate) struct StandbyCopy<'a> {
    core: &'a Core,
    volume: Name,
    directory: PathBuf,
}

impl<'a> StandbyCopy<'a> {
    fn new(core: &'a Core, volume: &str) -> Result<Self> {
        let volume: Name = volume.parse()?;
        let directory = core
            .store
            .dirs()
            .volumes()
            .join(STANDBY_DIR)
            .join(volume.as_str());
        Ok(Self {
            core,
            volume,
            directory,
        })
    }

    fn generations(&self) -> Result<BTreeMap<i64, PathBuf>> {
        let paths = fs::list(&self.directory)?.into_iter();
        Ok(paths
            .filter_map(|path| Some((path.file_name()?.to_str()?.parse().ok()?, path)))
            .collect())
    }

    fn missing(&self) -> Error {
        Error::not_found(format!(
            "the standby copy of volume {} is missing",
            self.volume
        ))
    }

    pub(crate) fn newest_data(&self) -> Result<PathBuf> {
        let (_, newest) = self
            .generations()?
            .pop_last()
            .ok_or_else(|| self.missing())?;
        Ok(newest.join(DATA_DIR))
    }

    fn verified_until(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        self.core.volumes.verified_until.lock()
    }

    /// Drops the damaged files from `signature`, and fails if there are any.
    fn scrub(&self, signature: &mut delta::Signature, data: &Path) -> Result<()> {
        let started = Instant::now();
        self.verified_until().remove(self.volume.as_str());
        if let Some(path) = delta::retain_verified(signature, data)?.first() {
            return Err(Error::conflict(format!(
                "{path} does not match its checksums"
            )));
        }
        let until = started + started.elapsed() * VERIFY_PAUSE_FACTOR;
        self.verified_until().insert(self.volume.to_string(), until);
        Ok(())
    }

    pub(crate) fn verify(&self, generation: i64) -> Result<()> {
        let generations = self.generations()?;
        let (_, directory) = generations
            .range(generation..)
            .next()
            .ok_or_else(|| self.missing())?;
        let data = directory.join(DATA_DIR);
        if !data.try_exists()? && self.core.volumes.get(self.volume.as_str()).is_ok() {
            // It has been promoted.
            return Ok(());
        }
        read_signature(directory)
            .and_then(|mut signature| self.scrub(&mut signature, &data))
            .map_err(|error| error.with_kind(Kind::Conflict))
            .context(|| format!("the standby copy of volume {} is damaged", self.volume))
    }

    /// A damaged generation only means that more is sent.
    pub(crate) fn seed(&self, replica: &Replica) -> Result<()> {
        let Some((_, generation)) = self.generations()?.pop_last() else {
            return Ok(());
        };
        let read = || -> Result<Base> {
            let mut signature = read_signature(&generation)?;
            let directory = generation.join(DATA_DIR);
            delta::retain_intact(&mut signature, &directory)?;
            let until = self.verified_until().get(self.volume.as_str()).copied();
            if until.is_none_or(|until| until <= Instant::now())
                && let Err(error) = self.scrub(&mut signature, &directory)
            {
                tracing::warn!(%error, "repairing the standby copy of volume {}", self.volume);
            }
            Ok(Base {
                directory,
                signature,
            })
        };
        *replica.base.blocking_lock() = read().inspect_err(|error| tracing::warn!(%error, "cannot reuse the standby copy of volume {}", self.volume)).ok();
        Ok(())
    }

    pub(crate) fn save(&self, replica: &Replica, generation: i64, spec: &VolumeSpec) -> Result<()> {
        let base = replica
            .base
            .blocking_lock()
            .take()
            .filter(|base| base.directory == replica.data());
        let base = base.ok_or_else(|| Error::conflict("the replica is incomplete"))?;
        let file = File::create(replica.directory.join(SIGNATURE_FILE))?;
        frames::write_list(&mut BufWriter::new(&file), &base.signature)?;
        FORMAT.write(
            &replica.directory.join(RECORD_FILE),
            spec,
            Durability::Process,
        )?;
        fs::create_dir_all(&self.directory, 0o700)?;
        rustix::fs::syncfs(&file)?;
        failpoint("standby", "received");
        std::fs::rename(
            &replica.directory,
            self.directory.join(generation.to_string()),
        )?;
        fs::sync_directory(&self.directory)
    }

    pub(crate) fn prune(&self, before: i64) -> Result<()> {
        for (_, generation) in self.generations()?.range(..before) {
            // Renamed first, so that a crash leaves no partial generation.
            let trash = Replica::create(&self.core.store.dirs().volumes())?;
            std::fs::rename(generation, trash.data())?;
            fs::sync_directory(&self.directory)?;
        }
        // This fails unless it is empty.
        let _ = std::fs::remove_dir(&self.directory);
        Ok(())
    }

    /// The generation's record stays, which shows a repeated call that the work is done.
    pub(crate) fn promote(&self, generation: i64, name: &str) -> Result<()> {
        let generations = self.generations()?;
        let missing = || self.missing();
        let (number, directory) = generations.range(generation..).next().ok_or_else(missing)?;
        let mut spec: VolumeSpec = FORMAT
            .read(&directory.join(RECORD_FILE), MAX_RECORD_BYTES)?
            .ok_or_else(missing)?;
        if spec.name != name {
            spec = plain_spec(name);
        }
        // The other generations share files with this one, which are about to be written to.
        self.prune(*number)?;
        for (_, newer) in generations.range(number + 1..) {
            fs::remove_file(&newer.join(SIGNATURE_FILE))?;
            fs::remove_dir_all(newer)?;
        }
        if !directory.join(DATA_DIR).try_exists()? {
            return self.core.volumes.get(name).map(drop).map_err(|_| missing());
        }
        self.move_into(&directory.join(DATA_DIR), &spec)
    }

    pub(crate) fn set_aside(&self, name: &str) -> Result<()> {
        let Ok(volume) = self.core.volumes.get(self.volume.as_str()) else {
            return Ok(());
        };
        if let Some(user) = self.core.volume_user(&volume.name) {
            return Err(Error::conflict(format!(
                "container {user} still uses volume {}",
                volume.name
            )));
        }
        // Any other data stays in its directory when the volume is removed.
        if volume.owns_data() && Path::new(&volume.mountpoint).try_exists()? {
            self.move_into(Path::new(&volume.mountpoint), &plain_spec(name))?;
        }
        self.core
            .volumes
            .remove(&volume.name, |name| self.core.volume_user(name))?;
        self.core.emit_volume("destroy", &volume.name, LOCAL);
        Ok(())
    }

    /// `data` may be the only copy, so it is never in a directory that recovery would remove.
    fn move_into(&self, data: &Path, spec: &VolumeSpec) -> Result<()> {
        let (volume, _) = self.core.volumes.create(spec, false, self.core.now())?;
        let taken = || format!("create volume {}, which must be new or empty", volume.name);
        if !volume.owns_data() {
            return Err(Error::conflict("it has driver options").within(taken()));
        }
        failpoint("standby", "created");
        // rename(2) replaces only an empty directory.
        std::fs::rename(data, &volume.mountpoint).context(taken)?;
        rustix::fs::syncfs(File::open(&volume.mountpoint)?)?;
        self.core.emit_volume("create", &volume.name, LOCAL);
        Ok(())
    }
}

/// Without labels, so that it belongs to no project.
fn plain_spec(name: &str) -> VolumeSpec {
    VolumeSpec {
        name: name.to_owned(),
        driver: LOCAL.to_owned(),
        ..VolumeSpec::default()
    }
}
