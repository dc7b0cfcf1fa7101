//! Backup, restore, and recovery from the loss of quorum.
//!
//! A backup is a snapshot (`snapshot.rs`) encrypted with a separate key. A restored or recovered cluster has
//! a new cluster ID and a single voter, so old and new members reject each other. The source is never
//! modified, and the new member's directory must be empty.

use std::fmt;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use openraft::StoredMembership;
use openraft::vote::RaftLeaderId as _;
use orc_base::fs::{self, Durability};
use orc_base::{Context as _, Error, Kind, Result};
use serde::{Deserialize, Serialize};

use crate::disk::{Directory, Disk};
use crate::frame::{self, HEADER_LEN, Header};
use crate::keys::{KeySource, Keyring};
use crate::map::{Limits, Map};
use crate::raft::log::{self, LogCache};
use crate::raft::options::{ClusterId, Options};
use crate::raft::state_machine::State;
use crate::raft::types::{Address, LogId, Vote};
use crate::snapshot::{self, Assembler, Chunks, SnapshotImage};
use crate::transport::NodeId;
use crate::wal::{Contents, Wal};

/// The file name that the frames of a backup are authenticated with.
const BACKUP_FILE_NAME: &str = "backup";
const MAX_MEMBER_FILE_BYTES: u64 = 4096;

/// The content of `member.json`, which records the owner of a data directory.
#[derive(Debug, Serialize, Deserialize)]
struct MemberFile {
    version: u32,
    node: NodeId,
    cluster: String,
}

impl MemberFile {
    fn path(directory: &Path) -> PathBuf {
        directory.join("member.json")
    }
}

/// Checks that the directory belongs to this member, and claims it if it has no owner. Fails with `Conflict`
/// if it belongs to another member.
pub(crate) fn claim_directory(options: &Options) -> Result<()> {
    let path = MemberFile::path(&options.directory);
    match fs::read_json::<MemberFile>(&path, MAX_MEMBER_FILE_BYTES) {
        Ok(member) => {
            let expected = (options.node, options.cluster.to_string());
            if member.version != 1 {
                return Err(Error::unsupported(format!(
                    "{} has unsupported version {}: this orc supports version 1",
                    path.display(),
                    member.version
                )));
            }
            match (member.node, member.cluster) == expected {
                true => Ok(()),
                false => Err(Error::conflict(format!(
                    "the store in {} does not belong to node {} of cluster {}",
                    options.directory.display(),
                    options.node,
                    options.cluster
                ))),
            }
        }
        Err(error) if error.kind() == Kind::NotFound => {
            let member = MemberFile {
                version: 1,
                node: options.node,
                cluster: options.cluster.to_string(),
            };
            fs::write_json(&path, &member, Durability::Synced)
        }
        Err(error) => Err(error),
    }
}

/// A point-in-time copy of the store. Writing it can be slow.
pub struct Backup {
    image: SnapshotImage,
    keys: Keyring,
}

impl Backup {
    /// Fails with `Invalid` if `key` is not 64 hexadecimal digits.
    pub(crate) fn new(image: SnapshotImage, key: &str) -> Result<Self> {
        let keys = Keyring::from_key(parse_key(key)?);
        Ok(Self { image, keys })
    }

    /// Writes the encrypted backup.
    pub fn write(self, writer: &mut dyn Write) -> Result<()> {
        for (number, chunk) in Chunks::new(self.image).enumerate() {
            let frame = frame::seal(&self.keys, 1, BACKUP_FILE_NAME, number as u64, &chunk)?;
            writer.write_all(&frame).context(|| "write the backup")?;
        }
        writer.flush().context(|| "write the backup")
    }
}

/// Creates a single-member cluster from a backup encrypted with `key`. Fails with `Denied` if the key is
/// wrong, `Invalid` if the backup is corrupt, and `Conflict` if the directory is not empty.
pub fn restore(reader: &mut dyn Read, key: &str, options: &Options) -> Result<()> {
    let image = read_backup(reader, key, options.limits)?;
    bootstrap(options, image, 0)
}

fn read_backup(reader: &mut dyn Read, key: &str, limits: Limits) -> Result<SnapshotImage> {
    let keys = Keyring::from_key(parse_key(key)?);
    let mut assembler = Assembler::new(limits);
    for number in 0.. {
        let chunk = read_frame(reader, &keys, number)
            .context(|| format!("read chunk {number} of the backup"))?;
        if let Some(image) = assembler.push(&chunk)? {
            return Ok(image);
        }
    }
    Err(Error::invalid("the backup is truncated"))
}

fn parse_key(key: &str) -> Result<[u8; 32]> {
    let invalid = || Error::invalid("invalid backup key: expected 64 hexadecimal digits");
    let digits = key.trim().as_bytes();
    if digits.len() != 64 || !digits.iter().all(u8::is_ascii_hexdigit) {
        return Err(invalid());
    }
    let mut bytes = [0; 32];
    for (byte, pair) in bytes.iter_mut().zip(digits.chunks(2)) {
        let pair = std::str::from_utf8(pair).map_err(|_| invalid())?;
        *byte = u8::from_str_radix(pair, 16).map_err(|_| invalid())?;
    }
    Ok(bytes)
}

fn read_frame(reader: &mut dyn Read, keys: &Keyring, number: u64) -> Result<Vec<u8>> {
    let corrupt = || Error::invalid("data is corrupt");
    let mut bytes = vec![0; HEADER_LEN];
    reader.read_exact(&mut bytes).map_err(|_| corrupt())?;
    let header = Header::parse(&bytes).ok_or_else(corrupt)?;
    bytes.resize(header.frame_len(), 0);
    reader
        .read_exact(&mut bytes[HEADER_LEN..])
        .map_err(|_| corrupt())?;
    if header.number != number || !frame::is_intact(header, &bytes) {
        return Err(corrupt());
    }
    frame::open(keys, BACKUP_FILE_NAME, header, &bytes)
        .map_err(|_| Error::denied("the key does not match this backup"))
}

/// Initializes the data directory of a new single-member cluster.
fn bootstrap(options: &Options, image: SnapshotImage, term: u64) -> Result<()> {
    let disk = Directory::open(&options.directory)?;
    if !disk.list()?.is_empty() {
        return Err(Error::conflict(format!(
            "{} is not empty: restoring or recovering a store requires an empty directory",
            options.directory.display()
        )));
    }
    let keys = Arc::new(Keyring::open(
        &options.directory.join("keys"),
        &options.key,
    )?);
    let old = State::from_image(&image)?;
    let applied = old.applied.unwrap_or(LogId::new_term_index(0, 0));
    let state = State {
        applied: Some(applied),
        membership: single_voter_membership(options, applied)?,
        removed: old.removed,
    };
    let image = state.to_image(image.map);
    snapshot::write(&disk, &keys, &state.snapshot_name(), image)?;
    let term = term.max(applied.leader_id.term);
    let vote = Vote::new(term, options.node);
    let (mut wal, _) = Wal::open(Arc::new(disk), keys)?;
    wal.write(&log::initial_records(applied, vote))?;
    wal.close()?;
    // Written last, so that only a complete directory is marked as this member's.
    claim_directory(options)
}

fn single_voter_membership(
    options: &Options,
    applied: LogId,
) -> Result<crate::raft::types::Membership> {
    let nodes = [(options.node, Address(options.address.clone()))];
    let nodes = std::collections::BTreeMap::from(nodes);
    let membership = openraft::Membership::new(vec![[options.node].into()], nodes)
        .map_err(|error| Error::internal(format!("create single-node raft membership: {error}")))?;
    Ok(StoredMembership::new(Some(applied), membership))
}

/// How far a member's raft log extends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    pub node: NodeId,
    pub cluster: String,
    /// The term and the index of the last entry in its log.
    pub last: (u64, u64),
    /// The last index that it knows to be committed.
    pub committed: u64,
    /// Its current term.
    pub term: u64,
}

impl LogPosition {
    pub(crate) fn new(node: NodeId, cluster: String, state: &State, cache: &LogCache) -> Self {
        let last = cache.last_log_id().max(state.applied);
        let committed = cache.committed().max(state.applied);
        Self {
            node,
            cluster,
            last: last.map_or((0, 0), |id| (id.leader_id.term, id.index)),
            committed: committed.map_or(0, |id| id.index),
            term: cache.vote().map_or(0, |vote| vote.leader_id.term()),
        }
    }
}

/// The data directory of a stopped member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Survivor {
    pub position: LogPosition,
    directory: PathBuf,
    key: KeySource,
}

impl Survivor {
    /// Reads a member's data directory. The member must not be running.
    pub async fn inspect(directory: &Path, key: &KeySource) -> Result<Self> {
        let member: MemberFile =
            fs::read_json(&MemberFile::path(directory), MAX_MEMBER_FILE_BYTES)?;
        let (image, cache) = read_locked(directory, key, Limits::default()).await?;
        let state = image.map(|image| State::from_image(&image)).transpose()?;
        let state = state.unwrap_or_default();
        Ok(Self {
            position: LogPosition::new(member.node, member.cluster, &state, &cache),
            directory: directory.to_owned(),
            key: key.clone(),
        })
    }
}

async fn read_locked(
    directory: &Path,
    key: &KeySource,
    limits: Limits,
) -> Result<(Option<SnapshotImage>, LogCache)> {
    read_member(
        Directory::open_locked(directory).await?,
        directory,
        key,
        limits,
        Wal::read_unverified,
    )
}

/// Reads a member's files and reports the first that is corrupt or missing. Blocks, and modifies nothing. If
/// the member is running, an error can be transient.
pub fn verify(directory: &Path, key: &KeySource) -> Result<()> {
    fs::read_json::<MemberFile>(&MemberFile::path(directory), MAX_MEMBER_FILE_BYTES)?;
    read_member(
        Directory::read_only(directory),
        directory,
        key,
        Limits::default(),
        Wal::verify,
    )
    .map(drop)
}

fn read_member(
    disk: Directory,
    directory: &Path,
    key: &KeySource,
    limits: Limits,
    read_log: fn(Arc<dyn Disk>, Arc<Keyring>) -> Result<Contents>,
) -> Result<(Option<SnapshotImage>, LogCache)> {
    let (disk, keys) = (Arc::new(disk), Arc::new(existing_keys(directory, key)?));
    let contents = read_log(disk.clone(), keys.clone())?;
    let name = snapshot::newest(&*disk)?;
    if name.is_none() && contents.purged.is_some() {
        return Err(Error::invalid(format!(
            "{}/snapshot-* is missing",
            disk.location()
        )));
    }
    let image = name
        .map(|name| snapshot::read(&*disk, &keys, &name, limits))
        .transpose()?;
    Ok((image, LogCache::from_wal(&contents)?))
}

/// Opens the keyring of a store that has data. A missing keyring is an error, because new keys could not
/// decrypt that data.
pub(crate) fn existing_keys(directory: &Path, key: &KeySource) -> Result<Keyring> {
    let keyring_path = directory.join("keys");
    if !keyring_path.try_exists()? {
        return Err(Error::not_found(format!(
            "the keyring {} is missing",
            keyring_path.display()
        )));
    }
    Keyring::open(&keyring_path, key)
}

/// Describes which entries a recovery keeps and which it may lose.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The survivor with the newest log.
    pub best: NodeId,
    /// The last index in that log. Later entries that only the lost members had are lost.
    pub last_index: u64,
    /// Entries up to this index are known to be committed. Later ones, up to `last_index`, are kept but may
    /// never have been acknowledged.
    pub committed: u64,
    /// The number of survivors.
    pub survivors: usize,
}

impl RecoveryReport {
    /// Picks the survivor with the newest log. Fails with `Invalid` if there is none, if they belong to
    /// different clusters, or if one reports a commit index beyond every log.
    pub fn compare(survivors: &[LogPosition]) -> Result<Self> {
        let best = survivors.iter().max_by_key(|survivor| survivor.last);
        let best = best.ok_or_else(|| Error::invalid("no surviving member to recover from"))?;
        let committed = survivors.iter().map(|survivor| survivor.committed).max();
        let committed = committed.unwrap_or(0);
        if survivors.iter().any(|other| other.cluster != best.cluster) {
            return Err(Error::invalid(
                "the surviving members belong to different clusters",
            ));
        }
        if committed > best.last.1 {
            return Err(Error::invalid(format!(
                "a surviving member reports entry {committed} as committed, but the newest log ends at {}: the log is corrupt, or another surviving member is missing",
                best.last.1
            )));
        }
        Ok(Self {
            best: best.node,
            last_index: best.last.1,
            committed,
            survivors: survivors.len(),
        })
    }
}

impl fmt::Display for RecoveryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            best,
            last_index,
            committed,
            survivors,
        } = self;
        write!(
            f,
            "node {best} has the newest log of {survivors} surviving member(s), ending at entry {last_index}. Entries up to {committed} were acknowledged and are kept"
        )?;
        if last_index > committed {
            write!(
                f,
                "; later entries up to {last_index} are kept but may never have been acknowledged"
            )?;
        }
        write!(
            f,
            ". Any entries after {last_index} that the missing members acknowledged are lost"
        )
    }
}

/// Creates a single-member cluster from the survivor with the newest log. `options` must give a new cluster
/// ID and an empty directory. The old members should stay stopped; if they run, they and the new cluster
/// reject each other.
pub async fn recover(survivors: &[Survivor], options: &Options) -> Result<RecoveryReport> {
    let positions: Vec<LogPosition> = survivors
        .iter()
        .map(|survivor| survivor.position.clone())
        .collect();
    let report = RecoveryReport::compare(&positions)?;
    let mut all = survivors.iter();
    let best = all.find(|survivor| survivor.position.node == report.best);
    let best = best.expect("the selected member is among the survivors");
    if options.cluster.to_string() == best.position.cluster {
        return Err(Error::invalid(
            "a recovered cluster requires a new cluster ID",
        ));
    }
    let (image, cache) = read_locked(&best.directory, &best.key, options.limits).await?;
    let (mut state, mut map) = match image {
        Some(image) => (State::from_image(&image)?, image.map),
        None => (State::default(), Map::new(options.limits)),
    };
    for entry in cache.entries() {
        if Some(entry.log_id) > state.applied {
            state.apply(&mut map, entry)?;
        }
    }
    let term = positions.iter().map(|position| position.term).max();
    bootstrap(options, state.to_image(map), term.unwrap_or(0))?;
    Ok(report)
}

impl ClusterId {
    /// Returns the cluster and member that own a data directory, or `None` if it has no owner.
    pub fn from_directory(directory: &Path) -> Result<Option<(Self, NodeId)>> {
        match fs::read_json::<MemberFile>(&MemberFile::path(directory), MAX_MEMBER_FILE_BYTES) {
            Ok(member) => Ok(Some((member.cluster.parse()?, member.node))),
            Err(error) if error.kind() == Kind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}
