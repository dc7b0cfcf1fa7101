//! `swarm backup` and `swarm recover`: back up the cluster state, and recover from a backup or from a lost
//! quorum.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::Args;
use futures_util::{Stream, StreamExt as _};
use orc_base::fs::{Durability, write_atomic};
use orc_base::{Context as _, Kind, Result, id, os};
use orc_commands::archive;
use orc_commands::exit::{OK, Outcome};
use orc_commands::input::read_file;
use orc_host::swarm::{InitSpec, Membership, QuorumReport};
use orc_terminal::{out, prompt};

use crate::session::Session;
use crate::swarm::parse_advertise_addr;

/// Backups are encrypted with AES-256.
const KEY_BYTES: usize = 32;

/// Back up the cluster state
///
/// The backup contains workloads, secrets, certificates and membership, but no images or volumes.
/// It is encrypted and cannot be read without the key: store the two separately.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc swarm backup cluster.backup                        store the key in cluster.backup.key\n  \
    orc swarm backup --key-file /root/key cluster.backup   use one key for all backups")]
pub(crate) struct Backup {
    /// Encryption key file; created if missing [default: FILE.key]
    #[arg(long, value_name = "PATH")]
    key_file: Option<PathBuf>,
    /// Backup file to write
    file: PathBuf,
}

impl Backup {
    /// Prints the path of the key file.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let key_file = key_path(self.key_file, &self.file);
        let key = match read_file(&key_file.display().to_string()) {
            Err(error) if error.kind() == Kind::NotFound => {
                let key = id::hex(&id::random_bytes::<KEY_BYTES>());
                writeln!(create_private(&key_file)?, "{key}")
                    .context(|| write_error_context(&key_file))?;
                key
            }
            other => other?,
        };
        let membership = session.membership().await?;
        save(membership.back_up(key.trim()).await?, &self.file).await?;
        out::line(&format!(
            "Cluster state saved to {}, encrypted with the key in {}. Store the two separately.",
            self.file.display(),
            key_file.display()
        ));
        Ok(OK)
    }
}

/// Replaces the file at `path` only with a complete backup.
async fn save(
    mut backup: impl Stream<Item = Result<impl AsRef<[u8]>>> + Unpin,
    path: &Path,
) -> Result<()> {
    let mut bytes = Vec::new();
    while let Some(chunk) = backup.next().await {
        bytes.extend_from_slice(chunk?.as_ref());
    }
    // A bare file name has no parent directory to sync.
    let path = std::path::absolute(path).context(|| write_error_context(path))?;
    write_atomic(&path, &bytes, Durability::Synced)
}

fn key_path(explicit: Option<PathBuf>, backup: &Path) -> PathBuf {
    explicit.unwrap_or_else(|| {
        let mut path = backup.as_os_str().to_owned();
        path.push(".key");
        path.into()
    })
}

fn write_error_context(path: &Path) -> String {
    format!("write {}", path.display())
}

/// Creates a file that only its owner can access.
fn create_private(path: &Path) -> Result<File> {
    let mut options = os::private_file_options();
    options.create(true).truncate(true);
    options.open(path).context(|| write_error_context(path))
}

/// Recover a cluster that has lost quorum
///
/// Shows the state of each manager and, after confirmation, makes this node the only manager. Tasks and
/// workers are kept. Other managers rejoin as workers; use `orc node promote` to make them managers again.
///
/// With --from, restores a backup on a node that is not in a cluster, or whose state is damaged, and makes it the only manager.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc swarm recover                         show the managers' state and ask to recover\n  \
    orc swarm recover --from cluster.backup   restore on a new host, using cluster.backup.key")]
pub(crate) struct Recover {
    /// Do not prompt for confirmation
    #[arg(short, long)]
    force: bool,
    /// Restore from a file created by `orc swarm backup`
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    /// Encryption key file of the backup [default: FILE.key]
    #[arg(long, value_name = "PATH", requires = "from")]
    key_file: Option<PathBuf>,
    /// Address advertised to other nodes, as for `orc swarm init`
    #[arg(long, value_name = "ADDRESS", requires = "from")]
    advertise_addr: Option<String>,
    /// Node name [default: the hostname]
    #[arg(long, value_name = "NAME", requires = "from")]
    name: Option<String>,
}

impl Recover {
    /// Restores a backup, or shows the state of the managers and makes this node the only one.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let membership = session.membership().await?;
        if let Some(file) = &self.from {
            restore(&*membership, &self, file).await?;
            out::line("Cluster restored. This node is its only manager.");
            crate::kube::credential::note_suspension();
            return Ok(OK);
        }
        super::warn_about_lost_address(&*membership).await;
        let survivors = membership.recover(false).await?;
        print_quorum_report(&survivors);
        let question = "This will make this node the only manager of the cluster.";
        if !self.force && !prompt::confirm_async(question.to_owned()).await? {
            return Err(orc_base::Error::denied(
                "not confirmed: nothing was changed; `--force` recovers without asking",
            )
            .into());
        }
        membership.recover(true).await?;
        out::line("Cluster recovered. This node is its only manager.");
        Ok(OK)
    }
}

fn print_quorum_report(report: &QuorumReport) {
    for (node, log_position) in &report.managers {
        match log_position {
            Some((term, index)) => out::note(&format!("{node}: log index {index}, term {term}")),
            None => out::note(&format!("{node}: not responding")),
        }
    }
    out::note(&report.summary);
}

async fn restore(membership: &dyn Membership, flags: &Recover, file: &Path) -> Result<()> {
    let key = read_file(&key_path(flags.key_file.clone(), file).display().to_string())?;
    let (advertise, interface) = parse_advertise_addr(flags.advertise_addr.as_deref());
    let spec = InitSpec {
        name: flags.name.clone(),
        advertise,
        interface,
        ..InitSpec::default()
    };
    let backup = archive::open(file).await?;
    membership.restore(&spec, key.trim(), backup).await
}

#[cfg(test)]
mod tests {
    use futures_util::stream;
    use orc_base::{Error, fs};

    use super::*;

    #[tokio::test]
    async fn backup_touches_only_its_own_file() {
        let unique = id::hex(&id::random_bytes::<8>());
        let directory = std::env::temp_dir().join(format!("orc-backup-{unique}"));
        std::fs::create_dir(&directory).unwrap();
        let backup = directory.join("cluster.backup");
        let unrelated = directory.join("cluster.partial");
        std::fs::write(&unrelated, "unrelated").unwrap();

        let complete = stream::iter([Ok("a"), Ok("b")]);
        save(complete, &backup).await.unwrap();
        let interrupted = stream::iter([Ok("c"), Err(Error::unavailable("connection reset"))]);
        save(interrupted, &backup).await.unwrap_err();

        assert_eq!(std::fs::read_to_string(&backup).unwrap(), "ab");
        assert_eq!(std::fs::read_to_string(&unrelated).unwrap(), "unrelated");
        assert_eq!(fs::list(&directory).unwrap(), [backup, unrelated]);
        std::fs::remove_dir_all(&directory).unwrap();
    }
}
